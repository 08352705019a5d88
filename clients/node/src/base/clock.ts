// SPDX-License-Identifier: Apache-2.0
// One timer for all that is under way. Nearly every call ends long before its time is over, and a timer of its own would take longer than the rest of its
// bookkeeping. So the timer stays as it was set, and when it fires, everything under way is looked at.
import {callAt, now} from "./context.js";
import {List, type Listed} from "./lists.js";

/** Something that has to be woken at a time. */
export interface Timed<Item> extends Listed<Item> {
    /** On the clock of now(); Infinity: never. */
    wakeAt: number;
    wake(): void;
}

export class TimedList<Item extends Timed<Item>> extends List<Item> {
    private timer: NodeJS.Timeout | undefined;
    private firesAt = Infinity;

    /** One of them is to be woken at this time. Others may have ended by then. */
    wakeBy(at: number): void {
        if (at >= this.firesAt)
            return;
        clearTimeout(this.timer);
        this.firesAt = at;
        this.timer = callAt(at, () => this.fire()).unref();
    }

    private fire(): void {
        const time = now();
        this.firesAt = Infinity;
        for (const item of this.all()) {
            if (item.wakeAt > time || !this.has(item))
                continue;
            item.wakeAt = Infinity;
            item.wake();
        }
        let next = Infinity;
        for (let item = this.first; item; item = item.next)
            next = Math.min(next, item.wakeAt);
        this.wakeBy(next);
    }

    /** Nothing will be added any more. */
    stop(): void {
        clearTimeout(this.timer);
    }
}
