// SPDX-License-Identifier: Apache-2.0
// Runs a grid handle's updates of one key one after another. Run concurrently, all but one would conflict in each
// round.
import type {Context} from "../base/context.js";
import {waitUntilSettled} from "./long_poll.js";

/** For each key that is being updated, a promise that is fulfilled when all of its updates so far have ended. */
const tailsOf = new WeakMap<Context, Map<string, Promise<unknown>>>();

/** Calls `update` once the earlier updates of the key have ended. Errors: ABORTED if that takes longer than
 *  `timeoutMs`. */
export function queueUpdate<Result>(
    context: Context,
    name: string,
    key: Uint8Array,
    timeoutMs: number,
    signal: AbortSignal | undefined,
    update: () => Promise<Result>,
): Promise<Result> {
    const tails = tailsOf.get(context) ?? new Map<string, Promise<unknown>>(),
        id = `${name} ${Buffer.from(key).toString("latin1")}`,
        earlier = tails.get(id);
    const result = (
        earlier
            ? waitUntilSettled(context, earlier, timeoutMs, signal, {
                  status: "ABORTED",
                  text: `timed out waiting for this program's earlier updates of the same key of ${name}; nothing was changed`,
              })
            : Promise.resolve()
    ).then(update);
    const tail: Promise<unknown> = Promise.allSettled([earlier, result]).then(
        () => tails.get(id) === tail && tails.delete(id),
    );
    tailsOf.set(context, tails.set(id, tail));
    return result;
}
