// SPDX-License-Identifier: Apache-2.0
// Leases of the jobs that this program has.
import {callAt, type Context, now} from "../base/context.js";
import type {TxnName} from "../wire/packer.js";
import type {Spot} from "./backing_regions.js";
import {forgetGrid, isFailureCode, Slot, type SlotQueue} from "./lease_thread.js";

const RENEWALS = 3; // in a lease
const RENEWAL_MOST = 10000; // ms: after a restart, a node gives jobs of others away after 15 s
const LOOK = 1000; // ms: until a renewal that failed is tried again
const LATE = 5000; // ms: that process.exit() still looks for the job of a take that has failed

/** Returns the milliseconds between renewals of a lease. */
export function renewalMsOf(leaseMs: number): number {
    return Math.floor(Math.min(leaseMs / RENEWALS, RENEWAL_MOST));
}

/** What a lease needs of its queue. */
export interface LeaseUser extends SlotQueue {
    /** Returns whether the job is still the worker's. */
    keep(lease: Lease): Promise<boolean>;
    /** Gives the job back, or removes it if it is done. The attempt counts only if `hasFailed` is set. */
    giveBack(lease: Lease, hasFailed: boolean): Promise<boolean>;
}

const held = new Set<Lease>();
const isFailing = () => isFailureCode(Number(process.exitCode ?? 0));
const onExit = () => void Promise.all([...held].map((lease) => lease.giveBack(isFailing()))); // the process goes on until that is done
const forgotten = new FinalizationRegistry<Lease>((lease) => lease.end());

/** Follows a take, and extends the lease of its job. It does not refer to the job, so that one that the program has forgotten is free when its lease ends. */
export class Lease {
    /** Fires when the program does not have the job any more. */
    readonly over = new AbortController();
    /** The event loop was blocked during the take, so the lease thread may have cancelled it. */
    wasBlocked = false;
    /** The program has called done(), which may not have reached the node. */
    isDone = false;
    private timer: NodeJS.Timeout | undefined;
    private giving: Promise<unknown> | undefined;
    private slot: Slot | undefined;

    /** number, token: 0 while the job is being taken. */
    constructor(private readonly user: LeaseUser, public number = 0n, public token = 0n) {}

    get context(): Context {
        return this.user.context;
    }

    /** The take is being sent as this transaction. */
    noteTake(spot: Spot, name: TxnName): void {
        this.wasBlocked ||= this.slot?.isOverdue ?? false;
        const slot = this.slot ??= new Slot(this.user);
        slot.setTake(spot, name);
        slot.postpone(process.hrtime.bigint());
        if (!this.timer)
            this.wait(this.user.renewalMs);
    }

    /** The take has brought no job. isUncertain: one may still come, which the caller gives back. */
    dropTake(isUncertain: boolean): void {
        const {slot} = this;
        this.wasBlocked ||= slot?.isOverdue ?? false;
        this.slot = undefined;
        clearTimeout(this.timer);
        slot?.park();
        if (slot && isUncertain)
            setTimeout(() => slot.release(), LATE).unref();
        else
            slot?.release();
    }

    /** The job was taken just now. undefined: the program does not get it. */
    begin({number, token}: {readonly number: bigint; readonly token: bigint}, job?: object): void {
        this.number = number;
        this.token = token;
        this.slot?.setJob(number, token);
        if (held.size === 0)
            process.on("beforeExit", onExit);
        held.add(this);
        if (job)
            forgotten.register(job, this, this);
    }

    /** The program has finished the job, so it must not be given back. */
    noteDone(): void {
        this.isDone = true;
        this.slot?.setDone();
    }

    private wait(ms: number): void {
        this.timer = callAt(now() + ms, () => void this.keep()).unref();
    }

    private async keep(): Promise<void> {
        const begin = now(), since = process.hrtime.bigint();
        let pause = this.user.renewalMs;
        if (!this.slot || this.giving)
            return;
        this.wasBlocked ||= this.slot.isOverdue;
        try {
            if (this.number === 0n || await this.user.keep(this))
                this.slot?.postpone(since);
            else
                this.end();
        } catch {
            pause = Math.min(pause, LOOK);
        }
        if (this.slot)
            this.wait(Math.max(0, pause - (now() - begin)));
    }

    /** The program has the job no more. */
    end(): void {
        clearTimeout(this.timer);
        this.slot?.release();
        this.slot = undefined;
        forgotten.unregister(this);
        if (held.delete(this) && held.size === 0)
            process.off("beforeExit", onExit);
        this.over.abort();
    }

    /** The program ends, or does not want the job. If `hasFailed` is set, the attempt counts. */
    giveBack(hasFailed = false): Promise<unknown> {
        clearTimeout(this.timer);
        return this.giving ??= this.user.giveBack(this, hasFailed).catch(() => {}).finally(() => this.end()); // else it is free when its lease ends
    }
}

/** A grid is about to be closed. */
export async function giveJobsBack(context: Context): Promise<void> {
    await Promise.all([...held].filter((lease) => lease.context === context).map((lease) => lease.giveBack(isFailing())));
    forgetGrid(context);
}
