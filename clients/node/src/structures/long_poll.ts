// SPDX-License-Identifier: Apache-2.0
// Long polling for workers and log readers. One wait consists of many requests, and survives outages.
import {setTimeout as sleep} from "node:timers/promises";
import {backoff, type Context, now} from "../base/context.js";
import {McompError, type Why} from "../base/errors.js";
import {warnOnce} from "../base/warnings.js";
import {Call, type CallOptions} from "../conn/call.js";
import {Pause} from "../conn/retries.js";
import {isOutageStatus} from "../conn/window.js";
import type {GridAccess} from "./access.js";

/** Longest time that a node waits in one request. */
export const REQUEST_WAIT_MS = 20000;
const RETRY_DELAY_MS = 300; // longest delay before a request is retried during an outage

/** Time between attempts to create a queue or log for which there is no space. */
export const FULL_PAUSE_MS = 1000;

/** Thrown by a read if its structure does not exist, and there is no space to create it. It then counts as empty. */
export class MissingError extends McompError {}

/** Handles a rejection: returns undefined for a MissingError, and rethrows any other error. */
export function ignoreMissing(error: unknown): undefined {
    if (!(error instanceof MissingError)) throw error;
}

/** Returns how long the node may wait in the next request. `deadline` is on the now() clock. */
export function requestWaitMs(deadline: number): number {
    return Math.max(0, Math.min(deadline - now(), REQUEST_WAIT_MS));
}

/** Returns true if the error may pass when a node is available again. */
export function isOutage(error: unknown): boolean {
    return error instanceof McompError && isOutageStatus(error);
}

/** Sleeps before a retry. Rethrows the error unless it indicates an outage and the deadline has not passed. */
export async function pauseForRetry(error: unknown, deadline: number): Promise<void> {
    if (!isOutage(error) || now() >= deadline) throw error;
    await sleep(backoff(1, RETRY_DELAY_MS, RETRY_DELAY_MS));
}

/** A call that sends nothing, and succeeds when a promise settles. */
class SettleWait extends Call<void> {
    constructor(
        context: Context,
        options: CallOptions,
        private readonly promise: Promise<unknown>,
        private readonly timeout: Why,
    ) {
        super(context, options, Infinity);
    }

    protected begin(): void {
        const onSettled = () => this.isUnderWay() && this.succeed();
        this.promise.then(onSettled, onSettled);
    }

    protected onTime(): void {
        this.fail(this.timeout);
    }

    cancel(why: Why): void {
        this.fail(why);
    }
}

/** Waits until a promise is fulfilled or rejected. Errors: `timeout` after `timeoutMs`; CANCELLED as soon as the signal
 *  fires or the grid is closed. */
export function waitUntilSettled(
    context: Context,
    promise: Promise<unknown>,
    timeoutMs: number,
    signal: AbortSignal | undefined,
    timeout: Why,
): Promise<void> {
    return new SettleWait(context, {timeoutMs, signal}, promise, timeout).run();
}

/** Sleeps before the next attempt to create a structure, at most until the deadline. Errors: those of pause(). */
export function pauseForSpace(
    store: {access: GridAccess; region: string},
    deadline: number,
    signal: AbortSignal | undefined,
): Promise<void> {
    if (deadline === Infinity) warnOnce(`waiting for space for ${store.region}: free some, or raise the quota`);
    return pause(store.access, Math.min(FULL_PAUSE_MS, deadline - now()), signal);
}

/** Sleeps for any number of milliseconds. Errors: CANCELLED as soon as the signal fires or the grid is closed. */
export function pause(access: GridAccess, ms: number, signal: AbortSignal | undefined): Promise<void> {
    access.checkOpen();
    return new Pause(access.context, {timeoutMs: Math.max(1, ms), signal}, Infinity).run();
}
