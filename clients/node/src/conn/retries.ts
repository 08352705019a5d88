// SPDX-License-Identifier: Apache-2.0
// One deadline for a call that consists of several requests, and the pacing of its retries.
import {backoff, type Context, now} from "../base/context.js";
import {McompError, type Why} from "../base/errors.js";
import {Call, type CallOptions, checkTimeout, DEADLINE, type TimedOptions} from "./call.js";

const IMMEDIATE_RETRIES = 2; // enough for a structure that has grown or moved
const PAUSE_FIRST_MS = 1;
const PAUSE_LAST_MS = 50;

/** Returns options whose requests all end by one deadline: the one that they already have, or else the timeout after
 *  `startedAt`. */
export function withDeadline<Options extends TimedOptions>(
    options: Options,
    defaultMs: number,
    startedAt = now(),
): Options {
    if (options[DEADLINE]) return options;
    return {
        ...options,
        ...callOptions(options),
        [DEADLINE]: {
            at: startedAt + checkTimeout(options.timeoutMs ?? defaultMs),
            isDefault: options.timeoutMs === undefined,
        },
    };
}

/** Like withDeadline(), for work that grows with the amount of data. Only a timeout that the call itself was given
 *  limits all of it. The grid's default applies to each step. */
export function withExplicitDeadline(options: CallOptions): CallOptions {
    return options.timeoutMs === undefined ? options : withDeadline(options, Infinity);
}

/** Returns only the timeout, signal and deadline, for passing them on to another call. */
export function callOptions(options: TimedOptions): TimedOptions {
    return {timeoutMs: options.timeoutMs, signal: options.signal, [DEADLINE]: options[DEADLINE]};
}

/** A call that sends nothing, and succeeds at its deadline. */
export class Pause extends Call<void> {
    protected begin(): void {}

    protected onTime(): void {
        this.succeed();
    }

    cancel(why: Why): void {
        this.fail(why);
    }
}

/** Paces the attempts of one loop, and stops it by the deadline of its options. If they have none, the timeout starts
 *  at the first retry. */
export class Retries {
    private attempts = 0;

    constructor(
        private readonly context: Context,
        private options: TimedOptions,
        private readonly defaultMs: number,
    ) {}

    /** Waits before the next attempt. `reason` is the error of the last one, or a text. Errors: DEADLINE_EXCEEDED with
     *  that reason if too little time is left; CANCELLED. */
    async pause(reason: unknown): Promise<void> {
        this.options = withDeadline(this.options, this.defaultMs);
        const {timeoutMs = this.defaultMs, signal} = this.options;
        const deadline = this.options[DEADLINE]!;
        const cause = reason instanceof McompError ? reason : undefined;
        const pauses = ++this.attempts - IMMEDIATE_RETRIES;
        const pauseMs = pauses > 0 ? backoff(pauses, PAUSE_FIRST_MS, PAUSE_LAST_MS) : 0;
        deadline.retryReason = cause?.message ?? String(reason);
        // An attempt just before the deadline would end with an unknown outcome.
        if (now() + 2 * pauseMs >= deadline.at)
            throw new McompError({
                status: "DEADLINE_EXCEEDED",
                text: `no success within ${Math.round(timeoutMs)} ms; attempts: ${this.attempts}, last error: ${deadline.retryReason}`,
                node: cause?.node,
                ranges: cause?.ranges,
                cause,
            });
        if (pauseMs > 0) await new Pause(this.context, {timeoutMs: pauseMs, signal}, Infinity).run();
    }
}
