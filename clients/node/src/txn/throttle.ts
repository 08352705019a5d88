// SPDX-License-Identifier: Apache-2.0
// Congestion control for multi-node transactions with steps. A node locks a key's whole block, which LineLocks cannot
// know, and aborts a transaction that meets such a lock. So each set of nodes has a throttle: a FIFO semaphore that
// shrinks with each conflict and grows with each success. See docs/internals/client-library.md.
import {now} from "../base/context.js";
import {List, type Listed} from "../base/lists.js";

const SIZE_FIRST = 16;
const SIZE_MAX = 256;
// Until the first conflict, a success adds a slot. Then it adds this fraction of the size, up to GROWTH_MAX.
const GROWTH_FACTOR = 1 / 32;
const GROWTH_MAX = 0.25;
// After this many conflicts, a transaction retries without a slot. It probably needs the locks of a transaction that is
// in doubt, and must not hold up the others.
const CONFLICTS_MAX = 16;

/** The throttle of one set of nodes. It exists while it has tickets. */
export class Throttle {
    size = SIZE_FIRST;
    active = 0;
    hadConflict = false;
    /** When a transaction last succeeded while others waited. */
    succeededAt = -Infinity;
    readonly waiters = new List<Ticket>();
    /** True while callbacks of waiters run. They may leave at once, which must not recurse. */
    isGranting = false;
}

/** One transaction's state in its throttle. */
export class Ticket implements Listed<Ticket> {
    next: Ticket | undefined = undefined;
    previous: Ticket | undefined = undefined;
    /** Set while the transaction has a slot or waits for one. */
    private throttle: Throttle | undefined = undefined;
    private conflicts = 0;
    isWaiting = false;

    /** `onGranted` is called when the transaction gets a slot after a wait. */
    constructor(
        private readonly throttles: Map<string, Throttle>,
        private readonly key: string,
        private readonly onGranted: () => unknown,
    ) {}

    /** True if the transaction has had too many conflicts to use the throttle. */
    get isExempt(): boolean {
        return this.conflicts >= CONFLICTS_MAX;
    }

    /** When a transaction ahead last succeeded. */
    get advancedAt(): number {
        return this.throttle?.succeededAt ?? -Infinity;
    }

    /** Returns true if the transaction may make an attempt. Otherwise it is queued, a retry in front of the others. */
    enter(): boolean {
        if (this.throttle || this.isExempt) return !this.isWaiting;
        const throttle = (this.throttle = this.throttles.get(this.key) ?? new Throttle());
        this.throttles.set(this.key, throttle);
        this.isWaiting = throttle.active + 1 > throttle.size || throttle.waiters.first !== undefined;
        if (this.isWaiting) throttle.waiters.add(this, this.conflicts > 0);
        else throttle.active++;
        return !this.isWaiting;
    }

    /** Shrinks the throttle, and leaves it if it is now overfull. */
    recordConflict(): void {
        const {throttle} = this;
        if (!throttle) return;
        throttle.size = Math.max(1, Math.min(throttle.size, throttle.active) - 1);
        throttle.hadConflict = true;
        this.conflicts++;
        if (this.isExempt || throttle.active > throttle.size) this.leave();
    }

    /** Frees the slot, or stops waiting. */
    leave(succeeded = false): void {
        const {throttle} = this;
        if (!throttle) return;
        if (this.isWaiting) throttle.waiters.remove(this);
        else throttle.active--;
        this.throttle = undefined;
        this.isWaiting = false;
        if (succeeded && throttle.waiters.first) {
            const growth = throttle.hadConflict ? Math.min(GROWTH_MAX, throttle.size * GROWTH_FACTOR) : 1;
            throttle.size = Math.min(SIZE_MAX, throttle.size + growth);
            throttle.succeededAt = now();
        }
        if (throttle.isGranting) return;
        throttle.isGranting = true;
        for (let waiter; throttle.active + 1 <= throttle.size && (waiter = throttle.waiters.first);) {
            throttle.waiters.remove(waiter);
            throttle.active++;
            waiter.isWaiting = false;
            waiter.onGranted();
        }
        throttle.isGranting = false;
        if (throttle.active === 0) this.throttles.delete(this.key);
    }
}
