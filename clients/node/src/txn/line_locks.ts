// SPDX-License-Identifier: Apache-2.0
// Client-side FIFO locks on lines. Multi-node transactions abort each other when they conflict, so under heavy
// contention almost none would commit. Transactions of one Grid object that touch the same lines therefore run in
// arrival order. Conflicts with other clients are still resolved by aborting.
import {callAt, now} from "../base/context.js";
import {List, type Listed} from "../base/lists.js";
import type {Share} from "./plan.js";

const LINE_BYTES = 64n; // granularity, in bytes, at which nodes lock memory for a transaction
const END_LINES = 32n; // for a long range, only this many lines at each end are locked
// locks expire after this time, so that a dead node cannot block transactions that do not need it
export const HOLD_MAX_MS = 1000;

/** A transaction's request to lock one line. */
interface LineClaim extends Listed<LineClaim> {
    readonly request: LockRequest;
    /** True if the transaction only reads or compares the line. */
    readonly isShared: boolean;
    isGranted: boolean;
}

/** A transaction's requests for all the lines that it touches. */
export class LockRequest {
    readonly claims = new Map<bigint, LineClaim>();
    /** Number of lines that have not been granted yet. */
    pendingLines = 0;
    isReleased = false;
    /** When a request ahead last succeeded, on a line that has been granted. */
    advancedAt = -Infinity;
    timer: NodeJS.Timeout | undefined;

    /** `onGranted` is called when all lines are locked. The locks expire HOLD_MAX_MS after that, or after the time that
     *  `getProgressTime` returns, whichever is later. */
    constructor(
        shares: readonly Share[],
        readonly onGranted: () => unknown,
        readonly getProgressTime = () => -Infinity,
    ) {
        for (const {compares, reads, writes, adds, touched} of shares) {
            for (const part of [...writes, ...adds, ...touched]) this.addClaims(part, false);
            for (const part of [...compares, ...reads]) this.addClaims(part, true);
        }
    }

    private addClaims({address, length}: {address: bigint; length: number}, isShared: boolean): void {
        const first = address / LINE_BYTES,
            last = (address + BigInt(length) - 1n) / LINE_BYTES;
        for (let line = first; line <= last; line++) {
            if (line === first + END_LINES && last - line > END_LINES) line = last - END_LINES + 1n;
            if (!this.claims.has(line)) this.claims.set(line, {request: this, isShared, isGranted: false});
        }
    }
}

/** A FIFO reader-writer lock for one line. */
class LineLock {
    readonly holders = new List<LineClaim>();
    readonly waiters = new List<LineClaim>();
    /** When a holder last succeeded. */
    succeededAt = -Infinity;

    /** Grants the lock to as many waiters as possible, and yields their requests. */
    *grant(): Generator<LockRequest> {
        for (
            let claim;
            (claim = this.waiters.first) && (!this.holders.first || (this.holders.first.isShared && claim.isShared));
        ) {
            this.waiters.remove(claim);
            this.holders.add(claim);
            claim.isGranted = true;
            claim.request.advancedAt = Math.max(claim.request.advancedAt, this.succeededAt);
            yield claim.request;
        }
    }
}

export class LineLocks {
    private readonly lines = new Map<bigint, LineLock>();
    /** Granted requests whose callbacks have not run yet. A callback may release its locks at once and so unblock the
     *  next one. This queue keeps thousands of them from recursing. */
    private readonly ready: LockRequest[] = [];
    private isRunningReady = false;

    /** Queues the request on all its lines. Its callback may run before this returns. */
    acquire(request: LockRequest): void {
        // the extra count keeps it from being granted before it is queued everywhere
        request.pendingLines = request.claims.size + 1;
        for (const [number, claim] of request.claims) {
            const line = this.lines.get(number) ?? new LineLock();
            this.lines.set(number, line);
            line.waiters.add(claim);
            this.grantWaiters(line);
        }
        this.countGrant(request);
        this.runReady();
    }

    private grantWaiters(line: LineLock): void {
        for (const request of line.grant()) this.countGrant(request);
    }

    private countGrant(request: LockRequest): void {
        if (--request.pendingLines === 0) this.ready.push(request);
    }

    private runReady(): void {
        if (this.isRunningReady) return;
        this.isRunningReady = true;
        for (const request of this.ready) {
            // callbacks may append to the array
            if (request.isReleased) continue;
            this.expireAfter(request, now());
            request.onGranted();
        }
        this.ready.length = 0;
        this.isRunningReady = false;
    }

    private expireAfter(request: LockRequest, since: number): void {
        request.timer = callAt(since + HOLD_MAX_MS, () => {
            const progressAt = request.getProgressTime();
            if (progressAt > since) this.expireAfter(request, progressAt);
            else this.release(request);
        }).unref();
    }

    /** Returns when a request ahead of this waiting one last succeeded. */
    advancedAt(request: LockRequest): number {
        let at = request.advancedAt;
        for (const [number, {isGranted}] of request.claims)
            if (!isGranted) at = Math.max(at, this.lines.get(number)!.succeededAt);
        return at;
    }

    /** Releases the request's locks, or cancels it if it is still waiting. */
    release(request: LockRequest, succeeded = false): void {
        if (request.isReleased) return;
        request.isReleased = true;
        clearTimeout(request.timer);
        for (const [number, claim] of request.claims) {
            const line = this.lines.get(number)!;
            if (succeeded) line.succeededAt = now();
            (claim.isGranted ? line.holders : line.waiters).remove(claim);
            this.grantWaiters(line);
            if (!line.holders.first) this.lines.delete(number);
        }
        this.runReady();
    }
}
