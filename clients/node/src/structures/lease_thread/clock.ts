// SPDX-License-Identifier: Apache-2.0
// The main thread's process.hrtime.bigint(), as seen from the lease thread. Node has one such clock for all threads,
// but Bun and Deno start it at zero in each.

let offset = 0n;

/** Returns the main thread's time. It is never ahead, and lags by at most the delay of the fastest message so far. */
export function mainTime(): bigint {
    return process.hrtime.bigint() + offset;
}

/** Advances the clock to at least `sentAt`, the main thread's time when it sent a message. */
export function synchronize(sentAt: bigint): void {
    const lag = sentAt - mainTime();
    if (lag > 0n) offset += lag;
}
