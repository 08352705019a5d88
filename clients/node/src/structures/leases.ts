// SPDX-License-Identifier: Apache-2.0
// Renews the leases of the jobs that this program holds.
import {type Timed, TimedList} from "../base/clock.js";
import {type Context, now} from "../base/context.js";
import type {Job} from "../gen/mcomp_pb.js";
import type {TxnId} from "../wire/packer.js";
import type {PartLocation} from "./opener.js";
import {isFailureCode, LeaseSlot, type SlotQueue, unregisterGrid} from "./lease_thread.js";

const RENEWALS = 3; // renewals per lease period
const RENEWAL_MAX_MS = 10000; // a restarted node reassigns unrenewed jobs after 15 s
const RETRY_MS = 1000; // delay before a failed renewal is retried
const TICK_MS = 50; // renewals start at multiples of this, because each wake-up scans all leases
const LATE_TAKE_MS = 5000; // how long after a failed take process.exit() still checks for its job

/** Returns the milliseconds between renewals of a lease. */
export function renewalIntervalMs(leaseMs: number): number {
    return Math.floor(Math.min(leaseMs / RENEWALS, RENEWAL_MAX_MS));
}

/** The queue operations that a lease uses. */
export interface LeaseQueue extends SlotQueue {
    /** Renews the lease. Returns false if the worker has lost the job. */
    renew(lease: Lease): Promise<boolean>;
    /** Releases the job, or removes it if it is done. The attempt counts only if `hasFailed` is set. */
    release(lease: Lease, hasFailed: boolean): Promise<boolean>;
}

/** The leases of takes in flight and of held jobs. */
const active = new TimedList<Lease>();
const listHeld = () => active.all().filter((lease) => lease.number !== 0n);
let hasExitListener = false;
const isFailing = () => isFailureCode(Number(process.exitCode ?? 0));
// the pending requests keep the process alive
const onBeforeExit = () => void Promise.all(listHeld().map((lease) => lease.release(isFailing() || lease.countsExit)));
// runs before the lease thread's listener
const onExit = () => listHeld().forEach((lease) => lease.prepareExit());
const finalizer = new FinalizationRegistry<Lease>((lease) => {
    process.emitWarning(
        `mcomp: job ${lease.number} was garbage collected before it was finished, so its lease will expire: ` +
            "call its run(), done() or retry()",
    );
    lease.end();
});

/** Tracks a take request and renews the lease of its job. A job that the program has dropped can be garbage
 *  collected after the first renewal, and its lease then expires. */
export class Lease implements Timed<Lease> {
    next: Lease | undefined = undefined;
    previous: Lease | undefined = undefined;
    /** The time of the next renewal. */
    wakeAt = Infinity;
    /** True once the program no longer holds the job. */
    isLost = false;
    /** True if the event loop was blocked during the take, so that the lease thread may have cancelled it. */
    wasBlocked = false;
    /** True once the program has called done(). The request may not have reached the node. */
    isDone = false;
    /** Number of times the job has been taken, or 0 while the take is in flight. */
    attempts = 0;
    /** The stop signal of the Worker that runs the job, if any. */
    workerStop: AbortSignal | undefined = undefined;
    private lostController: AbortController | undefined;
    private lostReason: unknown = undefined;
    private releasing: Promise<unknown> | undefined;
    /** The Job, until the first renewal. Most jobs are finished by then, and never need the costly finalizer. */
    private job: object | undefined = undefined;
    private slot: LeaseSlot | undefined = undefined;

    /** `number` and `token` are 0 while the take is in flight. */
    constructor(
        private readonly queue: LeaseQueue,
        public number = 0n,
        public token = 0n,
    ) {}

    get context(): Context {
        return this.queue.context;
    }

    /** Fires when the program no longer holds the job. It is created on first use, because firing it is slow. */
    get lost(): AbortSignal {
        this.lostController ??= new AbortController();
        if (this.isLost) this.lostController.abort(this.lostReason);
        return this.lostController.signal;
    }

    /** True if any exit uses the attempt. Otherwise a job that exits would stop one worker after another. */
    get countsExit(): boolean {
        return this.workerStop?.aborted === false;
    }

    /** Hides the job from the lease thread if the exit counts, so that its lease expires as after a crash. */
    prepareExit(): void {
        if (this.countsExit && !this.isDone && !this.releasing) this.slot?.release();
    }

    markLost(reason?: unknown): void {
        if (this.isLost) return;
        this.isLost = true;
        this.lostReason = reason;
        this.lostController?.abort(reason);
    }

    /** Records that the take is being sent as this transaction. */
    recordTake(location: PartLocation, txnId: TxnId): void {
        this.wasBlocked ||= this.slot?.isOverdue ?? false;
        const slot = (this.slot ??= new LeaseSlot(this.queue));
        slot.setTake(location, txnId);
        slot.postpone(process.hrtime.bigint());
        if (active.has(this)) return;
        active.add(this);
        this.scheduleRenewal(this.queue.renewalMs);
    }

    /** Records that the take returned no job. If `isUncertain` is set, a job may still arrive, and the caller must
     *  release it. */
    dropTake(isUncertain: boolean): void {
        const {slot} = this;
        this.wasBlocked ||= slot?.isOverdue ?? false;
        this.slot = undefined;
        active.remove(this);
        slot?.park();
        if (slot && isUncertain) setTimeout(() => slot.release(), LATE_TAKE_MS).unref();
        else slot?.release();
    }

    /** Starts the lease of a job that was just taken. `job` is undefined if the job will not be handed to the
     *  program. */
    start({number, token, attempts}: Pick<Job, "number" | "token" | "attempts">, job?: object): void {
        this.attempts = attempts;
        this.number = number;
        this.token = token;
        this.slot?.setJob(number, token);
        if (!hasExitListener) process.on("beforeExit", onBeforeExit).prependListener("exit", onExit);
        hasExitListener = true;
        if (!active.has(this)) active.add(this);
        this.job = job;
    }

    /** Records that the program has finished the job, so that it is not put back in the queue. */
    markDone(): void {
        this.isDone = true;
        this.slot?.setDone();
    }

    private scheduleRenewal(ms: number): void {
        this.wakeAt = Math.floor((now() + ms) / TICK_MS) * TICK_MS;
        active.wakeBy(this.wakeAt);
    }

    wake(): void {
        if (this.job) finalizer.register(this.job, this, this);
        this.job = undefined;
        void this.renew();
    }

    private async renew(): Promise<void> {
        const startedAt = now(),
            since = process.hrtime.bigint();
        let pause = this.queue.renewalMs;
        if (!this.slot || this.releasing) return;
        this.wasBlocked ||= this.slot.isOverdue;
        try {
            if (this.number === 0n || (await this.queue.renew(this))) this.slot?.postpone(since);
            else this.end();
        } catch {
            pause = Math.min(pause, RETRY_MS);
        }
        if (this.slot) this.scheduleRenewal(Math.max(0, pause - (now() - startedAt)));
    }

    /** Stops renewing the lease, because the program no longer holds the job. */
    end(): void {
        active.remove(this);
        this.slot?.release();
        this.slot = undefined;
        if (!this.job) finalizer.unregister(this);
        this.job = undefined;
        this.markLost();
    }

    /** Returns the job to its queue, because the program is exiting or does not want it. If `hasFailed` is set, the
     *  attempt counts. */
    release(hasFailed = false): Promise<unknown> {
        // if the release fails, the lease expires on its own
        return (this.releasing ??= this.queue
            .release(this, hasFailed)
            .catch(() => {})
            .finally(() => this.end()));
    }
}

/** Releases all jobs of a grid that is about to be closed. */
export async function releaseJobs(context: Context): Promise<void> {
    await Promise.all(
        listHeld()
            .filter((lease) => lease.context === context)
            .map((lease) => lease.release(isFailing())),
    );
    if (listHeld().length === 0) {
        process.off("beforeExit", onBeforeExit).off("exit", onExit);
        hasExitListener = false;
    }
    unregisterGrid(context);
}
