// SPDX-License-Identifier: Apache-2.0
// Lets the concurrent calls of one grid share a lookup or a growth.
import {type Context, now} from "../base/context.js";
import {isOutage, MissingError, waitUntilSettled} from "../structures/long_poll.js";
import {type Deadline, DEADLINE, type TimedOptions} from "./call.js";
import {withDeadline} from "./retries.js";

const SHARED_TIMEOUT_MS = 100; // calls whose deadlines are this close time out together

interface SharedWork {
    readonly deadline: Deadline;
    readonly signal: AbortSignal | undefined;
    readonly done: Promise<unknown>;
}

const workOf = new WeakMap<Context, Map<string, SharedWork>>();

/** Runs `work`, or returns the result of the call that is running it with the same key. Each call that waits is subject
 *  to its own deadline and signal. It shares the error, unless that call was cancelled, or timed out well before it.
 *  `action` names the work in an error. */
export async function shareWork<Result>(
    context: Context,
    key: string,
    action: string,
    given: TimedOptions,
    defaultMs: number,
    work: (options: TimedOptions) => Promise<Result>,
): Promise<Result> {
    const options = withDeadline(given, defaultMs),
        {signal, timeoutMs = defaultMs} = options,
        deadline = options[DEADLINE]!;
    const all = workOf.getOrInsertComputed(context, () => new Map());
    for (let other, hasWaited = false; (other = all.get(key)); hasWaited = true) {
        const isLater = deadline.at >= other.deadline.at,
            areDefault = deadline.isDefault && other.deadline.isDefault;
        const waitMs =
            areDefault || (isLater && !other.deadline.isDefault) ? Infinity : Math.max(1, deadline.at - now());
        await waitUntilSettled(context, other.done, waitMs, signal, {
            status: "DEADLINE_EXCEEDED",
            text: `timed out waiting for another call to ${action}; nothing was changed`,
        });
        try {
            const result = (await other.done) as Result;
            if (deadline.isDefault) deadline.at = Math.max(deadline.at, now() + timeoutMs);
            return result;
        } catch (error) {
            // a structure may have been created since a lookup that started before this call
            if (error instanceof MissingError && !hasWaited) continue;
            const marginMs = Math.min(SHARED_TIMEOUT_MS, timeoutMs / 2);
            if (!other.signal?.aborted && !(isOutage(error) && deadline.at > other.deadline.at + marginMs)) throw error;
        }
    }
    const done = work(options).finally(() => all.delete(key));
    all.set(key, {deadline, signal, done});
    return done;
}
