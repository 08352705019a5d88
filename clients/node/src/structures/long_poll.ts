// SPDX-License-Identifier: Apache-2.0
// Long waits of workers and log readers, which consist of many requests and outlast outages.
import {setTimeout as sleep} from "node:timers/promises";
import {now} from "../base/context.js";
import {hasStatus} from "../base/errors.js";

const REQUEST_WAIT = 20000; // ms: longest time that a node waits in one request
const RETRY_PAUSE = 200; // ms: before a request is repeated during an outage
const OUTAGE = ["UNAVAILABLE", "DEADLINE_EXCEEDED", "ABORTED"] as const; // ABORTED: a transaction that waits for another node locks the data

/** Returns how long the node may wait in the next request of a wait that ends at this time of now(). */
export function requestWaitMs(end: number): number {
    return Math.max(0, Math.min(end - now(), REQUEST_WAIT));
}

/** Pauses before a failed request is repeated. Throws the error unless it is an outage and the wait has not ended. */
export async function pauseForRetry(error: unknown, end: number): Promise<void> {
    if (!OUTAGE.some((status) => hasStatus(error, status)) || now() >= end)
        throw error;
    await sleep(RETRY_PAUSE);
}
