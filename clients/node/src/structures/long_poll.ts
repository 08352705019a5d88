// SPDX-License-Identifier: Apache-2.0
// Long polling for workers and log readers. One wait consists of many requests, and survives outages.
import {setTimeout as sleep} from "node:timers/promises";
import {now} from "../base/context.js";
import {hasStatus} from "../base/errors.js";

const REQUEST_WAIT_MS = 20000; // longest time that a node waits in one request
const RETRY_DELAY_MS = 200; // delay before a request is retried during an outage
// ABORTED: the data is locked by a transaction that is waiting for another node
const OUTAGE_STATUSES = ["UNAVAILABLE", "DEADLINE_EXCEEDED", "ABORTED"] as const;

/** Returns how long the node may wait in the next request. `deadline` is on the now() clock. */
export function requestWaitMs(deadline: number): number {
    return Math.max(0, Math.min(deadline - now(), REQUEST_WAIT_MS));
}

/** Sleeps before a retry. Rethrows the error unless it indicates an outage and the deadline has not passed. */
export async function pauseForRetry(error: unknown, deadline: number): Promise<void> {
    if (!OUTAGE_STATUSES.some((status) => hasStatus(error, status)) || now() >= deadline)
        throw error;
    await sleep(RETRY_DELAY_MS);
}
