// SPDX-License-Identifier: Apache-2.0
// Keeps a handle's calls on one key in order. A node may run requests in flight in any order, and does so when a
// structure grows. So each call takes a FIFO reader-writer lock on its keys. A queue or log has the single key 0.
import {type Context, now} from "../base/context.js";
import {crc32} from "../base/crc32.js";
import type {Why} from "../base/errors.js";
import {Call, type CallOptions} from "../conn/call.js";
import type {GridAccess} from "./access.js";
import type {StepGroup} from "./step_group.js";
import type {StepOp} from "./structure.js";

/** The keys of a call: one, those of a batch, or all. */
export type Keys = Uint8Array | 0 | {readonly count: number; hashOf(index: number): number} | "all";

/** A call's position in the FIFO of one lock. */
class Claim {
    next: Claim | undefined = undefined;
    /** The next claim in the same bucket of a TailTable. */
    chain: Claim | undefined = undefined;
    isGranted = false;
    /** When a call in this FIFO last succeeded. All its claims share the object, once there are two. */
    progress: {at: number; isAwaited: boolean} | undefined = undefined;

    /** Appends the claim to the FIFO that ends with `previous`. */
    constructor(
        readonly ticket: Ticket,
        private readonly isShared: boolean,
        public previous: Claim | undefined,
        readonly hash = 0,
        /** The ticket's claim on its next key. */
        readonly sibling?: Claim,
    ) {
        if (previous) {
            previous.next = this;
            this.progress = previous.progress ??= {at: -Infinity, isAwaited: false};
        }
        ticket.pendingClaims++;
        if (!this.tryGrant()) this.progress!.isAwaited = true;
    }

    private tryGrant(): boolean {
        const {previous, ticket} = this;
        if (this.isGranted || (previous && !(this.isShared && previous.isShared && previous.isGranted))) return false;
        this.isGranted = true;
        ticket.wait?.restartTimeout(this.progress!.at);
        if (--ticket.pendingClaims === 0) ticket.wait?.resume();
        return true;
    }

    remove(succeeded: boolean): void {
        const {previous, next} = this;
        if (succeeded && next && this.progress!.isAwaited) this.progress!.at = now();
        if (previous) previous.next = next;
        if (next) next.previous = previous;
        this.previous = this.next = undefined;
        for (let claim = next; claim?.tryGrant();) claim = claim.next;
    }
}

/** The newest claim on each key, by hash. A Map is much slower when its keys change with every call. */
class TailTable {
    size = 0;
    private buckets: (Claim | undefined)[] = [undefined]; // its length is a power of 2

    get(hash: number): Claim | undefined {
        let claim = this.buckets[hash & (this.buckets.length - 1)];
        while (claim && claim.hash !== hash) claim = claim.chain;
        return claim;
    }

    add(claim: Claim): void {
        if (2 * this.size >= this.buckets.length) this.grow();
        const index = claim.hash & (this.buckets.length - 1);
        claim.chain = this.buckets[index];
        this.buckets[index] = claim;
        this.size++;
    }

    delete(claim: Claim): void {
        const index = claim.hash & (this.buckets.length - 1);
        let before = this.buckets[index]!;
        if (before === claim) {
            this.buckets[index] = claim.chain;
        } else {
            while (before.chain !== claim) before = before.chain!;
            before.chain = claim.chain;
        }
        claim.chain = undefined;
        this.size--;
    }

    private grow(): void {
        const old = this.buckets;
        this.buckets = new Array<undefined>(4 * old.length).fill(undefined);
        this.size = 0;
        for (let claim of old) {
            while (claim) {
                const {chain} = claim;
                this.add(claim);
                claim = chain;
            }
        }
    }
}

/** The locks that one call holds or waits for. */
export class Ticket {
    /** Number of claims that are not granted yet. */
    pendingClaims = 0;
    /** The claim on the whole structure. It is exclusive only for a call on all keys. */
    readonly structureClaim: Claim;
    keyClaim: Claim | undefined = undefined;
    wait: OrderWait | undefined = undefined;
    /** True once a node has responded to the call. */
    succeeded = false;
    /** The call's step, while it may join a group. */
    step: StepOp | undefined = undefined;
    /** The key of a dictionary's get, while it may join a group. */
    getKey: Uint8Array | undefined = undefined;
    group: StepGroup | undefined = undefined;
    /** Index of the call's step in its group. For a get, that of the put before it. */
    stepIndex = 0;

    constructor(
        /** Undefined once the keys have been claimed. */
        public keys: Keys | undefined,
        readonly isShared: boolean,
        previous: Claim | undefined,
    ) {
        this.structureClaim = new Claim(this, keys !== "all", previous);
    }

    /** Returns when a call that this one waits for last succeeded. */
    advancedAt(): number {
        let at = this.structureClaim.isGranted ? -Infinity : this.structureClaim.progress!.at;
        for (let claim = this.keyClaim; claim; claim = claim.sibling)
            if (!claim.isGranted) at = Math.max(at, claim.progress!.at);
        return at;
    }
}

/** Waits for earlier calls, subject to the timeout and signal. */
class OrderWait extends Call<void> {
    constructor(
        context: Context,
        options: CallOptions,
        defaultMs: number,
        private readonly name: string,
        private readonly ticket: Ticket,
    ) {
        super(context, options, defaultMs);
    }

    protected begin(): void {}

    resume(): void {
        if (this.isUnderWay()) this.succeed();
    }

    protected onTime(): void {
        if (this.keepsWaiting(this.ticket.advancedAt())) return;
        this.fail({
            status: "DEADLINE_EXCEEDED",
            text: `timed out after ${this.timeoutMs} ms waiting for this program's earlier calls on ${this.name}; nothing was changed`,
        });
    }

    cancel(why: Why): void {
        this.fail(why);
    }
}

export class CallOrder {
    /** Keys with the same hash merely wait for each other. */
    private readonly tails = new TailTable();
    /** The newest claim on the structure. */
    private tail: Claim | undefined = undefined;
    private writers = 0;

    constructor(
        private readonly access: GridAccess,
        private readonly name: string,
    ) {}

    /** Queues a call. The caller must wait() if the ticket has pending claims, and must always leave(). */
    enter(keys: Keys, isShared: boolean): Ticket {
        const ticket = new Ticket(keys, isShared, this.tail);
        if (!isShared) this.writers++;
        // Reads, and a single write, cannot conflict. Their keys are hashed only when that changes.
        if (this.tail && this.writers > 0) {
            for (let claim: Claim | undefined = this.tail; claim?.ticket.keys !== undefined; claim = claim.previous)
                this.claimKeys(claim.ticket);
            this.claimKeys(ticket);
        }
        this.tail = ticket.structureClaim;
        return ticket;
    }

    private claimKeys(ticket: Ticket): void {
        const keys = ticket.keys!;
        ticket.keys = undefined;
        if (keys === "all") return;
        if (keys === 0 || keys instanceof Uint8Array) this.claimKey(ticket, keys && crc32(keys) | 0);
        else for (let index = 0; index < keys.count; index++) this.claimKey(ticket, keys.hashOf(index) | 0);
    }

    private claimKey(ticket: Ticket, hash: number): void {
        const tail = this.tails.get(hash);
        if (tail?.ticket === ticket) return; // a batch may repeat a key
        ticket.keyClaim = new Claim(ticket, ticket.isShared, tail, hash, ticket.keyClaim);
        if (tail) this.tails.delete(tail);
        this.tails.add(ticket.keyClaim);
    }

    /** Waits until the ticket has its locks, or has joined a group. Errors: DEADLINE_EXCEEDED, CANCELLED. */
    wait(ticket: Ticket, options: CallOptions): Promise<void> {
        ticket.wait = new OrderWait(this.access.context, options, this.access.defaultMs, this.name, ticket);
        return ticket.wait.run();
    }

    /** Releases the ticket's locks, or stops waiting for them. */
    leave({isShared, keyClaim, structureClaim, succeeded}: Ticket): void {
        if (!isShared) this.writers--;
        for (let claim = keyClaim; claim; claim = claim.sibling) {
            if (!claim.next) {
                this.tails.delete(claim);
                if (claim.previous) this.tails.add(claim.previous);
            }
            claim.remove(succeeded);
        }
        if (this.tail === structureClaim) this.tail = structureClaim.previous;
        structureClaim.remove(succeeded);
    }

    /** Returns true if a read of this key would not have to wait. */
    canRead(key: string | Uint8Array): boolean {
        if (this.writers === 0) return true;
        const ticket = this.enter(Buffer.from(key), true),
            isGranted = ticket.pendingClaims === 0;
        this.leave(ticket);
        return isGranted;
    }

    /** Waits for the earlier changes of a queue or log, without making later ones wait for the caller. */
    awaitChanges(options: CallOptions): Promise<void> | undefined {
        return this.writers > 0 ? this.run(0, true, options, async () => {}, false) : undefined;
    }

    /** Runs `action` with the keys locked. */
    async run<Result>(
        keys: Keys,
        isShared: boolean,
        options: CallOptions,
        action: () => Promise<Result>,
        sendsRequests = true,
    ): Promise<Result> {
        const ticket = this.enter(keys, isShared);
        try {
            if (ticket.pendingClaims > 0) await this.wait(ticket, options);
            const result = await action();
            ticket.succeeded = sendsRequests;
            return result;
        } finally {
            this.leave(ticket);
        }
    }
}
