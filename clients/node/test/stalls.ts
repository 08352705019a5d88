// SPDX-License-Identifier: Apache-2.0
// Repeats a test case that missed a time limit, if test/clients/stall_host.py has measured a stall of its processes.
import assert from "node:assert/strict";
import {LATE, Program} from "./lib.js";

/** A failure that a delay alone can cause, such as an unexpected timeout or an expired lease. */
export class Late extends Error {}

/** The shortest time limit in a snapshot round. */
export const ROUND_MARGIN_MS = 250;

type Attempt<T> = (scale: number) => Promise<T>;

/** Runs the attempt, and repeats it if it throws Late during a stall. A margin of 0 allows no repeat. */
export async function repeatIfStalled<T>(name: string, marginMs: number, attempt: Attempt<T>): Promise<T> {
    if (marginMs === 0) return attempt(1);
    const host = new Program("test/clients/stall_host.py", `node ${name}`, String(marginMs));
    try {
        for (let reason = ""; ; host.say(JSON.stringify(reason))) {
            const {scale, error} = (await host.hear()) as {scale: number; error?: string};
            assert.equal(error, undefined, error);
            if (scale > 1) console.error(`repeating ${name} after a stall: ${reason}`);
            try {
                return await attempt(scale);
            } catch (failure) {
                if (!(failure instanceof Late)) throw failure;
                reason = failure.message;
            }
        }
    } finally {
        await host.end();
    }
}

/** Runs the attempt, and repeats it if a stall made a snapshot round miss its time limits. */
export function repeatIfLate<T>(attempt: () => T | Promise<T>): Promise<T> {
    return repeatIfStalled("snapshot", ROUND_MARGIN_MS, async () => {
        try {
            return await attempt();
        } catch (error) {
            throw LATE.test((error as Error).message) ? new Late((error as Error).message) : error;
        }
    });
}
