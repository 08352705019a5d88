// SPDX-License-Identifier: Apache-2.0
// Bounds the calls in progress, so that a call costs the same in a burst of any size.
//
// A window admits a fixed number of calls, and the others wait in its queue. Each node has a window for its requests,
// so a node that is down delays no other. Each structure has one for whole calls, so those that wait have not yet
// looked up a part that may grow meanwhile. The grid's default timeout restarts whenever a call ahead succeeds. A
// call's own timeout is exact.
import {callAt, now} from "../base/context.js";
import {McompError, type Why} from "../base/errors.js";
import {List, type Listed} from "../base/lists.js";
import type {Call} from "./call.js";

export const CALLS_MAX = 256;
export const STALL_MS = 100;
const IDLE_WINDOWS_MIN = 64; // idle windows retained for reuse
const HEARTBEAT_MS = 250; // interval between checks that the event loop is running
const BLOCKED_MIN_MS = 100; // the event loop counts as blocked if such a check is this late
const BURST_MIN_MS = 20; // a shorter time for starting calls counts toward their timeouts

/** Returns the key of a narrower window, or undefined if that is not known yet. */
export type Split = () => string | undefined;

/** A call in a queue. */
export interface Waiter extends Listed<Waiter> {
    window: Window;
    split: Split | undefined;
    /** Returns false if the call has timed out, and so takes no slot. */
    readonly admit: () => boolean;
}

/** Returns true if the error may pass when a node is available again. ABORTED means that the data is locked by a
 *  transaction that is waiting for another node. */
export function isOutageStatus({status}: Why | McompError): boolean {
    return status === "UNAVAILABLE" || status === "DEADLINE_EXCEEDED" || status === "ABORTED";
}

/** The calls with one key. */
export class Window {
    free: number;
    /** When a call last succeeded while others waited. */
    succeededAt = -Infinity;
    /** Why the last call failed, if it met an outage. */
    failure: Why | undefined = undefined;
    /** True once its key may have another window. */
    isRetired = false;
    private readonly queue = new List<Waiter>();
    private timer: NodeJS.Timeout | undefined = undefined;
    private isStalled = false;
    private isAdmitting = false;

    /** After `stallMs` without a success, waiters move to narrower windows. */
    constructor(
        private readonly windows: Windows,
        readonly size: number,
        private readonly stallMs: number,
    ) {
        this.free = size;
    }

    /** Acquires a slot, or returns false if the call must wait. */
    tryEnter(): boolean {
        if (this.free <= 0 || this.queue.first) return false;
        this.free--;
        return true;
    }

    /** Queues a call. It may be admitted to a narrower window at once. */
    wait(waiter: Waiter): void {
        if (this.isStalled && this.move(waiter)) return;
        this.queue.add(waiter);
        if (waiter.split && !this.timer) this.checkStallAt(now() + this.stallMs);
    }

    stopWaiting(waiter: Waiter): void {
        this.queue.remove(waiter);
    }

    /** Frees a slot. Any error but an outage or a cancellation counts as a success. */
    leave(failure?: Why): void {
        this.free++;
        if (failure && isOutageStatus(failure)) {
            this.failure = failure;
        } else if (failure?.status !== "CANCELLED") {
            this.isStalled = false;
            this.failure = undefined;
            if (this.queue.first) this.succeededAt = this.windows.succeededAt = now();
        }
        if (this.queue.first && !this.isAdmitting) this.admitWaiters(); // an admitted call may end at once
    }

    private admitWaiters(): void {
        this.isAdmitting = true;
        for (let waiter; this.free > 0 && (waiter = this.queue.first);) {
            this.queue.remove(waiter);
            this.admit(waiter);
        }
        this.isAdmitting = false;
    }

    /** Like leave(), for a call that has thrown. */
    leaveAfter(error: unknown): void {
        this.leave(
            error instanceof McompError ? {status: error.status, text: error.message, node: error.node} : undefined,
        );
    }

    /** Frees a slot when the promise has settled. */
    async leaveAfterward<Result>(promise: Promise<Result>): Promise<Result> {
        try {
            const result = await promise;
            this.leave();
            return result;
        } catch (error) {
            this.leaveAfter(error);
            throw error;
        }
    }

    private admit(waiter: Waiter): void {
        this.free--;
        if (!waiter.admit()) this.free++;
    }

    /** Moves a waiter to its narrower window. Returns false if it has none. */
    private move(waiter: Waiter): boolean {
        const key = waiter.split?.();
        if (key === undefined) return false;
        this.queue.remove(waiter);
        const window = (waiter.window = this.windows.get(key));
        waiter.split = undefined;
        window.succeededAt = Math.max(window.succeededAt, this.succeededAt);
        if (window.free > 0) window.admit(waiter);
        else window.wait(waiter);
        return true;
    }

    private checkStallAt(at: number): void {
        this.timer = callAt(at, () => {
            const time = now();
            this.timer = undefined;
            if (!this.queue.first) return;
            const since = Math.max(this.succeededAt, this.windows.burstEndedAt);
            this.isStalled = time >= since + this.stallMs;
            while (this.isStalled && this.queue.first && this.move(this.queue.first));
            if (this.queue.first) this.checkStallAt((this.isStalled ? time : since) + this.stallMs);
        }).unref();
    }
}

/** The windows of one grid. */
export class Windows {
    /** The latest `succeededAt` of any window. */
    succeededAt = -Infinity;
    /** When the program last finished starting calls or blocking the event loop, if that took long. */
    burstEndedAt = -Infinity;
    /** The number of transactions with bytes that wait in the window for steps. */
    queuedCommits = 0;
    private readonly byNode: Window[] = [];
    private readonly releasesByNode: Window[] = [];
    private readonly byKey = new Map<string, Window>();
    private sweepSize = IDLE_WINDOWS_MIN;
    private burstAt = Infinity;
    private heartbeatAt = Infinity;

    constructor(private readonly calls: List<Call<unknown>>) {}

    /** Extends the default timeouts of all calls by this many milliseconds. */
    private postpone(ms: number): void {
        for (const call of this.calls.all()) call.postpone(ms);
        this.burstEndedAt = now();
    }

    /** Returns the window of a node's requests. */
    ofNode(node: number): Window {
        return (this.byNode[node] ??= new Window(this, CALLS_MAX, STALL_MS));
    }

    /** Returns the window for renewals and releases of a node's jobs, which must not wait behind other requests. */
    ofReleases(node: number): Window {
        return (this.releasesByNode[node] ??= new Window(this, CALLS_MAX, STALL_MS));
    }

    /** Returns the window with this key. The caller must enter it before anything else runs. */
    get(key: string, size = CALLS_MAX, stallMs = STALL_MS): Window {
        let window = this.byKey.get(key);
        if (window) return window;
        if (this.byKey.size > this.sweepSize) {
            for (const [name, other] of this.byKey)
                if (other.free === other.size) other.isRetired = this.byKey.delete(name);
            this.sweepSize = IDLE_WINDOWS_MIN + 2 * this.byKey.size;
        }
        this.byKey.set(key, (window = new Window(this, size, stallMs)));
        return window;
    }

    /** Call this when a call starts while others are in progress. Nothing is sent until the program has started all
     *  calls of its burst, so the default timeout must not run meanwhile. */
    beginBurst(): void {
        if (this.burstAt < Infinity) return;
        this.burstAt = now();
        process.nextTick(this.endBurst);
    }

    /** Call this before sending. */
    readonly endBurst = (): void => {
        if (this.burstAt === Infinity) return;
        const ms = now() - this.burstAt;
        this.burstAt = Infinity;
        if (ms >= BURST_MIN_MS) this.postpone(ms);
    };

    /** Call this when a call starts. While the event loop is blocked, calls can do nothing, such as follow a failover,
     *  so the default timeout must not run meanwhile. */
    watchEventLoop(): void {
        if (this.heartbeatAt < Infinity) return;
        this.heartbeatAt = now() + HEARTBEAT_MS;
        setTimeout(() => {
            this.exemptBlockedTime();
            this.heartbeatAt = Infinity;
            if (this.calls.first) this.watchEventLoop();
        }, HEARTBEAT_MS).unref();
    }

    /** Extends the default timeouts by the time that the heartbeat is overdue. Call this before a timeout is checked. */
    exemptBlockedTime(): void {
        const time = now(),
            ms = time - this.heartbeatAt;
        if (ms < BLOCKED_MIN_MS) return;
        this.heartbeatAt = time;
        this.postpone(ms);
    }
}
