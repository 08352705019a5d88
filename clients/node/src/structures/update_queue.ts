// SPDX-License-Identifier: Apache-2.0
// Runs a grid handle's updates of one key one after another. Run concurrently, all but one would conflict in each
// round.
import {fail, hasStatus} from "../base/errors.js";
import {Admission} from "../conn/admission.js";
import type {TimedOptions} from "../conn/call.js";
import type {GridAccess} from "./access.js";

/** Calls `update` once the earlier updates of the key have ended. Errors: ABORTED if that takes until the deadline. */
export async function queueUpdate<Result>(
    {context, defaultMs}: GridAccess,
    name: string,
    key: Uint8Array,
    options: TimedOptions,
    update: () => Promise<Result>,
): Promise<Result> {
    const window = context.windows.get(`update ${name} ${Buffer.from(key).toString("latin1")}`, 1);
    try {
        if (!window.tryEnter()) await new Admission(context, options, defaultMs, window).run();
    } catch (error) {
        if (hasStatus(error, "CANCELLED")) throw error;
        throw fail(
            "ABORTED",
            `timed out waiting for this program's earlier updates of the same key of ${name}; nothing was changed`,
        );
    }
    return window.leaveAfterward(Promise.resolve().then(update));
}
