// SPDX-License-Identifier: Apache-2.0
// A run: a transaction as its caller sees it, from the call over all attempts to the one outcome.
import {Attempt, type TxnPiece} from "./attempt.js";
import {Call, type CallOptions} from "../conn/call.js";
import {backoff, callAt, type Context, now} from "../base/context.js";
import type {Epochs} from "../base/epochs.js";
import {McompError, type Why} from "../base/errors.js";
import {TransactionResult_Reason as Reason} from "../gen/mcomp_pb.js";
import {FastPath, type FastPathUser} from "./fastpath.js";
import type {Work} from "./plan.js";
import type {Lane, LaneWaiter, SessionPool} from "../conn/sessions.js";
import {HOLD_MAX_MS, LockRequest} from "./line_locks.js";
import {Ticket} from "./throttle.js";

const WAIT_MAX = 60000; // ms: at a node
const PAUSE = 1, PAUSE_LAST = 100; // ms: between attempts
const PAUSE_IN_TURN = 4; // ms: the longest for who is the only one of this grid handle there: others wait behind it

/** Options of a transaction. */
export interface CommitOptions extends CallOptions {
    /** At most so many attempts where others are in the way; 1: never again. Default: as many as the time-out allows. Between two attempts there is a
     *  random pause that grows from 1 ms to 100 ms. */
    attempts?: number | undefined;
    /** If a compare fails, let the node wait until all succeed, for up to so many milliseconds (at most 60000), in addition to the usual time-out. So a program
     *  waits for work, say, without asking again and again. Needs all items on one node. If another transaction is faster, this one waits on. Default 0. */
    waitMs?: number | undefined;
    /** @internal Of the region that it is for. */
    epochs?: Epochs | undefined;
}

/** Its result: true: it is committed; false: a compare failed. */
export class Run extends Call<boolean> implements FastPathUser, LaneWaiter {
    /** True if it renews or releases a job, and so must not queue behind other calls. */
    isRelease = false;
    readonly waitMs: number;
    readonly epochs: Epochs | undefined;
    private readonly attemptsMax: number;
    private attempts = 0;
    private attempt: Attempt | undefined;
    private fast: FastPath | undefined;      // instead of an attempt
    private aborted = {reason: Reason.UNSPECIFIED, node: 0}; // the last attempt: why, and for which node
    private pause: NodeJS.Timeout | undefined;
    private waitsAt: SessionPool | undefined;
    private place: LockRequest | undefined;
    private ticket: Ticket | undefined; // only with steps on several nodes
    private dequeuedAt = -Infinity; // when the ticket last got a slot after a wait
    private why: Why | undefined;
    private refused = false;

    /** needFound: a failed compare without what it found is of no use; try again. Errors: RangeError. */
    constructor(context: Context, readonly plan: Work, options: CommitOptions, defaultMs: number, private readonly needFound = false,
        operation = "transaction") {
        super(context, options, defaultMs + (options.waitMs ?? 0), operation);
        this.waitMs = Math.ceil(Math.min(WAIT_MAX, options.waitMs ?? 0));
        if (!(this.waitMs >= 0))
            throw new RangeError(`waitMs = ${options.waitMs} is no time: give milliseconds from 0 on`);
        if (this.waitMs > 0 && plan.shares.length > 1)
            throw new McompError({status: "INVALID_ARGUMENT", ranges: plan.changes("notDone"),
                text: `a transaction can only wait if all its items are on one node; these are on ${plan.shares.length}`});
        this.epochs = options.epochs;
        this.attemptsMax = options.attempts ?? Infinity;
        if (!(this.attemptsMax >= 1))
            throw new RangeError(`attempts = ${this.attemptsMax}: give a number from 1 on`);
    }

    protected override touches(): ReturnType<Call<boolean>["touches"]> {
        return {ranges: this.plan.changes("notDone"), on: this.plan.shares.map((share) => share.node)};
    }

    protected override start(): void {
        const {shares} = this.plan, {windows} = this.context;
        if (shares.length === 0 || this.waitMs > 0)
            this.begin();
        else if (shares.length === 1)
            this.enter(this.isRelease ? windows.ofReleases(shares[0]!.node) : windows.ofNode(shares[0]!.node));
        else
            this.enterShared();
    }

    /** Transactions on several nodes share a queue, which keeps those on the same bytes in order. */
    private enterShared(): void {
        this.enter(this.context.windows.get("transactions", undefined, HOLD_MAX_MS), () => `transactions ${this.plan.shares.map(({node}) => node).join()}`);
    }

    override postpone(ms: number): void {
        const before = this.deadline;
        super.postpone(ms);
        if (this.deadline > before)
            this.attempt?.postpone(this.deadline - before);
        if (this.fast && this.isDefault) {
            this.fast.restart(now());
            this.wakeBy(this.fast.deadline);
        }
    }

    protected begin(): void {
        if (this.plan.shares.length === 0)
            this.conclude(true);
        else
            this.try();
    }

    // ---- attempts ----

    private try(): void {
        const {shares} = this.plan, conn = shares.length === 1 ? this.context.conn(shares[0]!.node) : undefined;
        const time = now(), lane = conn?.sessions.find(time);
        if (lane) {
            this.waitsAt = undefined;
            this.attempts++;
            this.plan.forget();
            if (this.waitMs > 0)
                conn!.sessions.park(lane);
            this.fast = new FastPath(this, conn!, lane, time);
            this.wakeBy(this.fast.deadline);
        } else {
            this.tryAll();
        }
    }

    private tryAll(): void {
        const pools = this.plan.shares.map((share) => this.context.conn(share.node).sessions);
        this.waitsAt = pools.filter((pool) => !pool.hasLane())[0]; // asks all, so that sessions are opened at all nodes at once
        if (this.waitsAt) {
            if (this.context.conn(this.waitsAt.node).state !== "ready")
                this.leaveTurn(); // who waits for a node is in nobody's way
            this.waitsAt.wait(this);
            return;
        }
        if (this.plan.shares.length > 1 && !this.place) {
            this.place = new LockRequest(this.plan.shares, () => this.isUnderWay() && this.onTurn(),
                () => this.ticket?.isWaiting ? this.ticket.advancedAt : this.dequeuedAt);
            this.context.turns.acquire(this.place);
            return;
        }
        if (this.plan.shares.length > 1 && this.plan.request === "executeSteps") {
            this.ticket ??= new Ticket(this.context.throttles, pools.map(({node}) => node).sort().join(), () => this.onSlot());
            if (!this.ticket.enter())
                return;
        }
        this.attempts++;
        this.plan.forget();
        this.attempt = new Attempt(this.context, this);
        this.attempt.pump();
    }

    private onTurn(): void {
        this.restartTimeout(this.place!.advancedAt);
        this.wakeBy(this.deadline);
        this.try();
    }

    private onSlot(): void {
        const {windows} = this.context, {advancedAt} = this.ticket!;
        this.dequeuedAt = now();
        windows.succeededAt = Math.max(windows.succeededAt, advancedAt);
        this.restartTimeout(advancedAt);
        this.wakeBy(this.deadline);
        this.try();
    }

    executed(): void {
        this.fast = undefined;
        this.conclude(true);
    }

    fallBack(lane: Lane, piece: TxnPiece): Attempt {
        this.fast = undefined;
        this.wakeBy(this.deadline);
        return this.attempt = new Attempt(this.context, this, {lane, piece});
    }

    laneIsFree(): void {
        this.try();
    }

    noSession(why: Why, node: number): void {
        this.blame(why, node, true);
        this.failWith("notDone");
    }

    blame(why: Why, node: number, refused: boolean): void {
        if (this.refused)
            return;
        this.refused = refused;
        this.why = {...why, node, text: `${this.context.conn(node).title}: ${why.text}`};
    }

    concluded(attempt: Attempt): void {
        const {outcome, reason, abortedBy} = attempt.coordinator, forgetful = outcome === "committed" ? attempt.findForgetful() : undefined;
        this.attempt = undefined;
        this.aborted = {reason, node: attempt.node(abortedBy)};
        if (forgetful !== undefined) {
            this.blame({status: "UNAVAILABLE", text: "the transaction was committed, but the data it read there is no longer available"}, forgetful, true);
            this.failWith("unknown");
        } else if (outcome === "committed") {
            this.conclude(true);
        } else if (outcome === "unknown") {
            this.why ??= {status: "DEADLINE_EXCEEDED", text: `the outcome is still unknown after ${this.timeoutMs} ms`};
            this.failWith("unknown");
        } else if (reason === Reason.COMPARE && (!this.needFound || this.plan.compares().some((one) => one.found))) {
            this.conclude(false);
        } else if (this.refused || this.attempts >= this.attemptsMax || now() >= this.deadline) {
            this.giveUp();
        } else {
            if (reason === Reason.BUSY)
                this.ticket?.recordConflict();
            const longest = this.place && !this.ticket?.isExempt ? PAUSE_IN_TURN : PAUSE_LAST;
            this.pause = callAt(now() + backoff(this.attempts, PAUSE, longest), () => this.isUnderWay() && this.try());
        }
    }

    // ---- ends ----

    /** Nothing was done, and there will be no other attempt. */
    private giveUp(): void {
        const {reason, node} = this.aborted, {title} = this.context.conn(node), tried = `attempts: ${this.attempts}`;
        if (!this.refused && reason === Reason.FORCED)
            this.why = {status: "ABORTED", text: `a request was lost, or a node was too slow; nothing was changed; ${tried}`};
        else if (!this.refused && (reason === Reason.BUSY || reason === Reason.FROZEN))
            this.why = {status: "ABORTED", text: `conflicts with other transactions or a snapshot; nothing was changed; ${tried}`};
        else if (!this.refused && reason === Reason.MEMORY)
            this.why = {status: "RESOURCE_EXHAUSTED", node, text: `${title}: no room for the transaction; ${tried}`};
        this.why ??= {status: "UNAVAILABLE", node, text: `${title}: the session was lost, or requests failed; ${tried}`};
        this.failWith("notDone");
    }

    protected onTime(): void {
        if (this.fast) {
            this.fast.onTime();
        } else if (this.waitsAt) {
            this.blame(this.waitsAt.explainWaiting(this.timeoutMs), this.waitsAt.node, false);
            this.failWith("notDone");
        } else if (this.place && (this.place.pendingLines > 0 || this.ticket?.isWaiting)) {
            if (this.keepsWaiting(this.ticket?.isWaiting ? this.ticket.advancedAt : this.context.turns.advancedAt(this.place)))
                return;
            this.why = {status: "ABORTED", text: `timed out after ${this.timeoutMs} ms waiting for earlier transactions of this client on the same bytes; `
                + "nothing was changed"};
            this.failWith("notDone");
        } else if (!this.attempt) {
            this.giveUp();
        } // else the attempt keeps the time
    }

    cancel(why: Why): void {
        const unsent = (this.fast?.fallBack() ?? this.attempt)?.leave() ?? true;
        this.why = why;
        this.failWith(unsent ? "notDone" : "unknown");
    }

    private stop(): void {
        clearTimeout(this.pause);
        for (const share of this.waitsAt ? this.plan.shares : [])
            this.context.conn(share.node).sessions.stopWaiting(this);
        this.leaveTurn();
    }

    private leaveTurn(succeeded = false): void {
        const {place} = this;
        this.place = undefined;
        this.ticket?.leave(succeeded);
        if (place)
            this.context.turns.release(place, succeeded);
    }

    private conclude(committed: boolean): void {
        this.leaveTurn(true);
        this.stop();
        this.succeed(committed);
    }

    private failWith(outcome: "notDone" | "unknown"): void {
        const why = this.why!;
        this.stop();
        if (outcome === "unknown" && (why.status === "NOT_FOUND" || why.status === "ABORTED")) { // of a repetition: callers take these for "nothing was done"
            const text = `${this.context.conn(why.node!).title}: it may have been done: the answer was lost, and regions of the node have changed since`;
            this.fail({status: "UNAVAILABLE", node: why.node, text, ranges: this.plan.changes(outcome)});
        } else {
            this.fail({...why, ranges: this.plan.changes(outcome)});
        }
    }
}
