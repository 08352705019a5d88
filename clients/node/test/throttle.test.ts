// SPDX-License-Identifier: Apache-2.0
// The throttle of multi-node transactions behaves as in the other libraries.
import assert from "node:assert/strict";
import {test} from "node:test";
import {type Throttle, Ticket} from "../src/txn/throttle.js";
import {vectors} from "./lib.js";

interface Case {
    name: string;
    steps: {event: string; times: number; holders: number; last: number}[];
}

for (const {name, steps} of vectors<Case>("throttle.json")) {
    test(`throttle: ${name}`, () => {
        const throttles = new Map<string, Throttle>();
        const tickets: Ticket[] = [];
        const holders = new Set<number>();

        function enter(number: number): void {
            if (tickets[number]!.enter() && !tickets[number]!.isExempt) holders.add(number);
        }

        function apply(event: string): void {
            if (event === "start") {
                const number = tickets.length;
                tickets.push(new Ticket(throttles, "", () => holders.add(number)));
                enter(number);
            } else if (event === "conflict") {
                const number = Math.max(...holders);
                holders.delete(number);
                tickets[number]!.recordConflict();
                enter(number);
            } else {
                const number = Math.min(...holders);
                holders.delete(number);
                tickets[number]!.leave(event === "succeed");
            }
        }

        for (const step of steps) {
            for (let i = 0; i < step.times; i++) apply(step.event);
            assert.deepEqual({...step, holders: holders.size, last: Math.max(-1, ...holders)}, step);
        }
    });
}
