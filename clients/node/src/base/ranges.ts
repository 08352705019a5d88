// SPDX-License-Identifier: Apache-2.0
// What became of the parts of a call: from notes about its pieces to the ranges of an error.
import type {Outcome, RangeOutcome} from "./errors.js";

/** A range of a call. */
export interface CallRange {
    readonly address: bigint;
    readonly length: number;
}

/** Something known about bytes [at, at + length) of a call, counted over all of its ranges. */
export interface Note {
    readonly at: number;
    readonly length: number;
    readonly outcome: Outcome;
}

function push(outcomes: RangeOutcome[], address: bigint, length: number, outcome: Outcome): void {
    const last = outcomes[outcomes.length - 1];
    if (length === 0)
        return;
    if (last && last.outcome === outcome && last.address + last.length === address)
        outcomes[outcomes.length - 1] = {address: last.address, length: last.length + BigInt(length), outcome};
    else
        outcomes.push({address, length: BigInt(length), outcome});
}

/** What became of all ranges. What no note is about is done. */
export function sumUp(ranges: readonly CallRange[], notes: readonly Note[]): RangeOutcome[] {
    const sorted = [...notes].sort((a, b) => a.at - b.at), outcomes: RangeOutcome[] = [];
    let at = 0, next = 0;
    for (const {address, length} of ranges) {
        for (let done = 0; done < length;) {
            const note = sorted[next];
            if (note && note.at + note.length <= at + done) {
                next++;
                continue;
            }
            const inside = note && note.at <= at + done;
            const end = Math.min(length, (inside ? note.at + note.length : note?.at ?? Infinity) - at);
            push(outcomes, address + BigInt(done), end - done, inside ? note.outcome : "done");
            done = end;
        }
        at += length;
    }
    return outcomes;
}

/** All ranges with one outcome. */
export function allWith(outcome: Outcome, ranges: readonly CallRange[]): RangeOutcome[] {
    const outcomes: RangeOutcome[] = [];
    for (const {address, length} of ranges)
        push(outcomes, address, length, outcome);
    return outcomes;
}
