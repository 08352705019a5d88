// SPDX-License-Identifier: Apache-2.0
// A single timer for all operations in flight. Almost every call completes long before its deadline, and a timer per
// call would cost more than all its other bookkeeping. So the timer is not reset when a call completes. When it fires,
// it scans the whole list.
import {callAt, now} from "./context.js";
import {List, type Listed} from "./lists.js";

/** A list item with a wake-up time. */
export interface Timed<Item> extends Listed<Item> {
    /** Wake-up time on the now() clock, or Infinity for none. */
    wakeAt: number;
    wake(): void;
}

export class TimedList<Item extends Timed<Item>> extends List<Item> {
    private timer: NodeJS.Timeout | undefined;
    private firesAt = Infinity;

    /** `beforeFiring` may move the items' wake-up times. */
    constructor(private readonly beforeFiring?: () => void) {
        super();
    }

    /** Ensures that the timer fires no later than `at`. */
    wakeBy(at: number): void {
        if (at >= this.firesAt) return;
        clearTimeout(this.timer);
        this.firesAt = at;
        this.timer = callAt(at, () => this.fire()).unref();
    }

    private fire(): void {
        this.beforeFiring?.();
        const time = now();
        this.firesAt = Infinity;
        for (const item of this.all()) {
            if (item.wakeAt > time || !this.has(item)) continue;
            item.wakeAt = Infinity;
            item.wake();
        }
        let next = Infinity;
        for (let item = this.first; item; item = item.next) next = Math.min(next, item.wakeAt);
        this.wakeBy(next);
    }

    /** Cancels the timer. No items may be added afterwards. */
    stop(): void {
        clearTimeout(this.timer);
    }
}
