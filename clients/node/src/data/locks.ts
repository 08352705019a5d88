// SPDX-License-Identifier: Apache-2.0
// Leased locks, which are released automatically when their holder dies. See docs/reference/protocol.md for the
// messages. Each Grid object is one lock owner. It has a dedicated connection to each node where it holds or awaits
// locks, which keeps its lock requests in order.
import {randomBytes} from "node:crypto";
import {hostname, uptime} from "node:os";
import {callAt, type Context, now} from "../base/context.js";
import {McompError, type Why} from "../base/errors.js";
import {withJSON} from "../base/json.js";
import {encodeName, isValidName, shownName} from "../base/names.js";
import {checkWord, type Integer, nodeOf, type Shape, toBigInt, WORD_BYTES} from "../base/split.js";
import {parseOffset} from "../base/strict_names.js";
import {Admission} from "../conn/admission.js";
import {Call, type CallOptions} from "../conn/call.js";
import {Connection} from "../conn/connection.js";
import {type Frame, MessagePiece, type PieceOwner} from "../conn/piece.js";
import {withDeadline} from "../conn/retries.js";
import {CALLS_MAX, STALL_MS, type Window} from "../conn/window.js";
import type {HoldersResult, Response, TakeResult} from "../gen/mcomp_pb.js";
import type {Op} from "../wire/frame.js";

const LEASE_DEFAULT_MS = 10000,
    LEASE_MIN_MS = 1000,
    LEASE_MAX_MS = 30000;
const RENEWALS = 3; // lease renewals per lease period
const RETRY_MS = 100; // delay before a failed renewal is retried
const WAITERS_MAX = 4096; // calls that wait at the node for one lock. A node allows a client 16,384 locks and waiters
const REQUESTS_MAX = 1024; // calls that have requested a lock within the last STALL_MS, and wait
const WAIT_FOREVER = 0xffffffff;
const NAME_BYTES_MAX = 256;
const EXCLUSIVE = 0xffffn;

/** Options of {@link Grid.lock}. `timeoutMs` defaults to Infinity. */
export interface LockOptions extends CallOptions {
    /** Acquire the lock in shared mode. An exclusive request waits for all shared holders, and later requests queue
     *  after it. Default: exclusive. */
    readonly shared?: boolean | undefined;
    /** If false, fail with DEADLINE_EXCEEDED instead of waiting while others hold the lock. */
    readonly wait?: boolean | undefined;
    /** The holder's name as shown to other clients, at most 256 bytes. Default: "HOST PID". */
    readonly name?: string | undefined;
    /** The lease in milliseconds, 1000 to 30000. A node that receives nothing from this Grid for that long releases all
     *  its locks. A shorter lease starts once no lock is awaited, or held with a longer one. Default: the previous value, but at
     *  least 10000. */
    readonly leaseMs?: number | undefined;
}

// ---- time ----

let suspendedMs = uptime() * 1000 - now();

/** Returns milliseconds on a clock that keeps running during system suspend. It is cheap, but omits any suspend since
 *  the last exactClock(). */
function clock(): number {
    return now() + suspendedMs;
}

function exactClock(): number {
    const exact = uptime() * 1000; // uptime() has a resolution of 10 ms
    if (exact > clock() + RETRY_MS) suspendedMs = exact - now();
    return clock();
}

// ---- public types ----

/** A lock acquired with {@link Grid.lock}. The node releases it if this program dies. */
export class Lock {
    /** @internal */
    state: "requested" | "held" | "released" = "requested";
    /** @internal Fields from the response to the Take request. */
    taken: Pick<TakeResult, "address" | "value" | "memory" | "holder"> = {
        address: 0n,
        value: 0n,
        memory: 0n,
        holder: 0n,
    };
    /** @internal True while a request to reclaim the lock is in flight. */
    isReclaiming = false;
    /** @internal True if the node has granted the lock, even if that grant was stale. */
    wasGranted = false;
    /** @internal The lease that the caller relies on. */
    leaseMs = 0;
    private lostController: AbortController | undefined;
    private isLost = false;

    /** @internal Use {@link Grid.lock}. */
    constructor(
        private readonly nodeLocks: NodeLocks,
        readonly ticket: bigint,
        private readonly requestedAddress: bigint,
        /** @internal The name for the node to resolve, or "" for a lock by address. */
        readonly place: string,
        /** True if the lock is held in shared mode. */
        readonly shared: boolean,
        /** The holder's name as shown to other clients. */
        readonly name: string,
    ) {}

    /** Address of the 8-byte lock word. A named lock may have another one after its release. */
    get address(): bigint {
        return this.place && this.taken.value ? this.taken.address : this.requestedAddress;
    }

    /** False if the lock was lost or released, or its lease has expired. True only means that the node confirmed it
     *  recently; use {@link Transaction.fence} to be certain. */
    get isHeld(): boolean {
        return this.state === "held" && exactClock() < this.nodeLocks.leaseEnd;
    }

    /** Fires when the lock is known to be lost. It does not fire on release. */
    get lost(): AbortSignal {
        this.lostController ??= new AbortController();
        if (this.isLost) this.markLost();
        return this.lostController.signal;
    }

    /** A fencing token, which increases whenever the free lock is acquired. External systems can use it to reject a
     *  stale holder. */
    get number(): bigint {
        return this.taken.value >> 16n;
    }

    /** This holder's `id` in {@link LockHolder}. */
    get holderId(): bigint {
        return this.taken.holder;
    }

    /** @internal The bytes of the lock word that change if the lock is lost. For a shared lock, they exclude the holder
     *  count. */
    get fenceBytes(): {address: bigint; bytes: Buffer} {
        const word = Buffer.alloc(WORD_BYTES),
            skip = this.shared ? 2 : 0;
        word.writeBigUInt64LE(this.taken.value);
        return {address: this.address + BigInt(skip), bytes: word.subarray(skip)};
    }

    /** Releases the lock, so that the next waiter gets it at once. Does not wait for the node's response. */
    release(): void {
        if (this.state === "held") this.nodeLocks.release(this);
    }

    /** Calls {@link release} at the end of a `using` block. The block reads this property when it starts, and so
     *  fails with ABORTED if the lock is not held. */
    get [Symbol.dispose](): () => void {
        if (this.state !== "held")
            throw new McompError({
                status: "ABORTED",
                text: "`using` got a lock that is released or lost: call grid.lock() for each block",
            });
        return this.release;
    }

    /** @internal */
    markLost(): void {
        this.isLost = true;
        this.lostController?.abort(
            new McompError({status: "ABORTED", text: `the lock at 0x${this.address.toString(16)} is lost`}),
        );
    }
}

/** An exclusive or shared holder of a lock. */
export interface LockHolder {
    /** The name that the holder supplied. */
    readonly name: string;
    /** Identifies the holder. It does not change while the lock is held. */
    readonly id: bigint;
    /** Milliseconds since the lock was acquired, or since the server started if that was later. */
    readonly heldMs: bigint;
    /** On a secured grid, the holder's identity, such as "user ana". Empty if you may not see other clients'
     *  activity. */
    readonly user: string;
}

/** The state of a lock, as reported by {@link Grid.watchLock}. */
export interface LockState {
    /** Changes whenever the lock is acquired or released. */
    readonly version: bigint;
    /** The {@link Lock.number} of the last holder that acquired the free lock. */
    readonly number: bigint;
    /** True if the lock is held in shared mode. */
    readonly shared: boolean;
    /** Up to 1000 holders, oldest first. */
    readonly holders: readonly LockHolder[];
    /** Total number of holders. */
    readonly total: number;
    /** Number of waiters. */
    readonly waiting: number;
    /** Number of holders that have not reconnected since the server restarted. It waits up to 5 s for them. */
    readonly unclaimed: number;
}

export function decodeLockState({version, value, holders, total, waiting, unclaimed}: HoldersResult): LockState {
    const share = value & EXCLUSIVE,
        all = holders.map(({name, id, heldMs, user}) => ({name, id, heldMs, user}));
    return withJSON({
        version,
        number: value >> 16n,
        shared: share > 0n && share < EXCLUSIVE,
        holders: all,
        total,
        waiting,
        unclaimed,
    });
}

/** Validates a lock address and returns it. Errors: McompError INVALID_ARGUMENT, OUT_OF_RANGE. */
export function checkLockAddress(shape: Shape, lockAddress: Integer): bigint {
    const address = toBigInt(lockAddress, "the lock's address");
    checkWord(shape, address, "the lock: ");
    if (address % BigInt(WORD_BYTES) !== 0n)
        throw new McompError({
            status: "INVALID_ARGUMENT",
            text: `a lock cannot be at 0x${address.toString(16)}: its address must be a multiple of ${WORD_BYTES}`,
        });
    return address;
}

/** Returns true if the directory's node should be asked to resolve the place. */
export function mayBeLockName(place: unknown): place is string {
    return typeof place === "string" && isValidName(place);
}

/** Returns the spelling that requests use. */
export function encodeLockName(place: string): string {
    const offset = parseOffset(place);
    return offset === undefined || offset % BigInt(WORD_BYTES) ? encodeName(place) : place;
}

/** Returns the address that makes the directory's node resolve the name in a lock request. */
export function lockByNameAddress({config}: Context): bigint {
    return BigInt(config.nodes.length) * config.segmentSize - 1n;
}

// ---- per-node state ----

/** A grant is stale if its request is so old that the lease may have expired since. */
type TakeOutcome = "taken" | "busy" | "stale";
type ResultKind = "take" | "release" | "keepOwner";
type Result<K extends ResultKind> = Extract<Response["result"], {case: K}>["value"];

/** A lock request. It is resent whenever the connection is lost. */
class LockPiece extends MessagePiece {
    /** When the request was last sent, on clock(). */
    lastSentAt = -Infinity;

    override encode(id: number, timeoutMs: number): Frame {
        this.lastSentAt = clock();
        return super.encode(id, timeoutMs);
    }
}

/** The fields of a Take that acquires a lock. An object literal with a getter would be much slower to create. */
class TakeFields {
    readonly address: bigint;
    readonly ticket: bigint;
    readonly lock: string;
    readonly shared: boolean;
    readonly name: string;
    private readonly startedAt = clock();

    constructor(
        lock: Lock,
        readonly owner: Uint8Array,
        readonly waitMs: number,
        private readonly nodeLocks: NodeLocks,
    ) {
        this.address = lock.address;
        this.ticket = lock.ticket;
        this.lock = lock.place;
        this.shared = lock.shared;
        this.name = lock.name;
    }

    /** Evaluated on each send, so that a repeated request does not shorten the lease. */
    get leaseMs(): number {
        return this.nodeLocks.requestedLeaseMs;
    }

    /** Evaluated on each send, so that waiters keep their order across a server restart. */
    get waitedUs(): bigint {
        return BigInt(Math.max(0, Math.round((clock() - this.startedAt) * 1000)));
    }
}

/** The locks, lease and connection that this grid has at one node. */
class NodeLocks {
    readonly conn: Connection;
    /** When the lease expires as far as we know, on clock(). */
    leaseEnd = -Infinity;
    /** Number of calls that are waiting for a lock. */
    waiterCount = 0;
    /** The lease last requested, or 0. Every Take repeats it, in case the server has restarted. */
    requestedLeaseMs = 0;
    /** A shorter lease that was requested while other locks relied on the current one, or 0. */
    private deferredLeaseMs = 0;
    private readonly locks = new Map<bigint, Lock>(); // by ticket
    private leaseMs = LEASE_DEFAULT_MS;
    private leaseTicket = 0n;
    private renewAt = Infinity;
    private isRenewing = false;
    private timer: NodeJS.Timeout | undefined;
    private timerAt = Infinity;

    constructor(
        context: Context,
        readonly owner: Uint8Array,
        node: number,
    ) {
        const onConnection: Context["onConnection"] = (number, reason, address) => {
            context.onConnection(number, reason, address);
            if (!reason) this.reclaimAll();
            else
                // reconnect at once, since the node releases our locks after a second; nextTick lets in-flight requests
                // be requeued first
                process.nextTick(() => this.reclaimAll());
        };
        this.conn = new Connection({...context, onConnection}, node);
    }

    /** Sends a request. If `isFirst` is set, it goes ahead of all queued requests. */
    private send<K extends ResultKind>(
        op: Op,
        kind: K,
        onResponse: (result: Result<K>) => void,
        onFailure: (reason: Why, notDone: boolean) => void = () => {},
        isFirst = false,
    ): LockPiece {
        let result: Result<K> | undefined;
        const owner: PieceOwner = {
            pieceDone: () => {
                this.extendLease(request.lastSentAt);
                onResponse(result!);
            },
            pieceFailed: (_piece, notDone, reason) => onFailure(reason, notDone),
        };
        const request = new LockPiece(owner, op, (response) => {
            result = response.case === kind ? (response.value as Result<K>) : undefined;
            return result !== undefined;
        });
        if (isFirst) this.conn.again([request]);
        else this.conn.append(request);
        return request;
    }

    /** Extends the lease after a response. It counts from `at`, when the request was sent, so time spent waiting for a
     *  lock does not extend it. */
    private extendLease(at: number): void {
        if (this.locks.size > 0 && clock() >= this.leaseEnd) return; // onTimer() must first mark the locks as lost
        if (at + this.leaseMs <= this.leaseEnd) return;
        this.leaseEnd = at + this.leaseMs;
        this.renewAt = at + this.leaseMs / RENEWALS;
    }

    // ---- the lease ----

    /** Brings the expiry and the renewal forward if the lease has become shorter. */
    private limitDeadlines(): void {
        this.leaseEnd = Math.min(this.leaseEnd, clock() + this.leaseMs);
        this.renewAt = Math.min(this.renewAt, clock() + this.leaseMs / RENEWALS);
        this.scheduleTimer();
    }

    /** Shortens the lease once no lock relies on a longer one. */
    private applyDeferredLease(): void {
        if (!this.deferredLeaseMs || this.waiterCount > 0) return;
        for (const lock of this.locks.values()) if (lock.leaseMs > this.deferredLeaseMs) return;
        this.requestedLeaseMs = this.deferredLeaseMs;
        this.deferredLeaseMs = 0;
        this.leaseMs = Math.min(this.leaseMs, this.requestedLeaseMs);
        this.limitDeadlines();
        this.reclaimAll(); // sends the new lease
    }

    /** Sets the timer for the next renewal or expiry. Firing early is harmless. */
    private scheduleTimer(): void {
        const at = Math.min(this.isRenewing ? Infinity : this.renewAt, this.locks.size > 0 ? this.leaseEnd : Infinity);
        if (this.timerAt <= at || (this.locks.size === 0 && this.waiterCount === 0)) return;
        this.cancelTimer();
        this.timerAt = at;
        this.timer = callAt(now() + at - clock(), () => {
            this.cancelTimer();
            this.onTimer();
            this.scheduleTimer();
        }).unref();
    }

    private cancelTimer(): void {
        clearTimeout(this.timer);
        this.timerAt = Infinity;
    }

    private onTimer(): void {
        const time = exactClock();
        if (time >= this.leaseEnd) [...this.locks.values()].forEach((lock) => this.markLost(lock));
        if (time < this.renewAt || this.isRenewing) return;
        const onRenewalDone = () => {
            this.isRenewing = false;
            this.scheduleTimer();
        };
        this.isRenewing = true;
        this.send(
            {case: "keepOwner", value: {owner: this.owner}},
            "keepOwner",
            ({known, lost}) => {
                if (!known) this.reclaimAll();
                for (const ticket of lost) this.markLost(this.locks.get(ticket));
                onRenewalDone();
            },
            () => {
                this.renewAt = clock() + RETRY_MS;
                onRenewalDone();
            },
        );
    }

    // ---- locks ----

    /** Returns the fields that identify the lock in every request. */
    lockFields({address, ticket, taken: {value, memory}}: Lock) {
        return {address, owner: this.owner, ticket, value, memory};
    }

    /** Sends a request to acquire the lock, and returns that request. */
    acquire(
        lock: Lock,
        wait: boolean,
        leaseMs: number,
        onResponse: (outcome: TakeOutcome) => void,
        onFailure: (reason: Why) => void,
    ): LockPiece {
        if (!leaseMs && this.requestedLeaseMs && this.requestedLeaseMs < LEASE_DEFAULT_MS) leaseMs = LEASE_DEFAULT_MS;
        const isLeaseInUse = this.locks.size > 0 || this.waiterCount > 1;
        if (leaseMs && (!isLeaseInUse || leaseMs >= (this.requestedLeaseMs || LEASE_DEFAULT_MS))) {
            this.leaseTicket = lock.ticket;
            this.requestedLeaseMs = leaseMs;
            this.deferredLeaseMs = 0;
            // a longer lease applies only once the node has confirmed it
            this.leaseMs = Math.min(this.leaseMs, leaseMs);
        } else if (leaseMs) this.deferredLeaseMs = leaseMs;
        lock.leaseMs ||= leaseMs || Math.max(this.deferredLeaseMs || this.requestedLeaseMs, LEASE_DEFAULT_MS);
        const value = new TakeFields(lock, this.owner, wait ? WAIT_FOREVER : 0, this);
        const request = this.send(
            {case: "take", value},
            "take",
            (result) => {
                const freshMs = Math.min(this.leaseMs, result.leaseMs) * (1 - 1 / RENEWALS),
                    isStale = clock() >= Math.min(request.lastSentAt + freshMs, this.leaseEnd),
                    outcome = !result.taken ? "busy" : isStale ? "stale" : "taken";
                if (lock.ticket >= this.leaseTicket) this.leaseMs = result.leaseMs;
                lock.wasGranted = result.taken;
                if (outcome === "taken") {
                    lock.taken = result;
                    lock.state = "held";
                    this.locks.set(lock.ticket, lock);
                }
                onResponse(outcome);
                this.applyDeferredLease();
                this.scheduleTimer();
            },
            (reason, notDone) => {
                if (!notDone || lock.wasGranted) this.release(lock); // the node may have granted the lock
                onFailure(reason);
            },
        );
        this.limitDeadlines();
        return request;
    }

    /** Reclaims all held locks, because the node may not know about them on this connection. */
    private reclaimAll(): void {
        for (const lock of this.locks.values()) {
            if (lock.isReclaiming) continue; // the pending request is resent on each new connection
            const {shared, name} = lock,
                value = {...this.lockFields(lock), shared, name, leaseMs: this.requestedLeaseMs},
                onReclaimed = (isTaken: boolean) => {
                    lock.isReclaiming = false;
                    if (!isTaken) this.markLost(lock);
                };
            lock.isReclaiming = true;
            this.send(
                {case: "take", value},
                "take",
                ({taken}) => onReclaimed(taken),
                () => onReclaimed(false),
                true,
            );
        }
    }

    /** Releases the lock, or cancels the wait for it. */
    release(lock: Lock): void {
        lock.state = "released";
        this.locks.delete(lock.ticket);
        this.send({case: "release", value: this.lockFields(lock)}, "release", () => {});
        this.applyDeferredLease();
    }

    /** Marks a held lock as lost. Also releases it, in case the node still considers it ours. */
    private markLost(lock: Lock | undefined): void {
        if (lock?.state !== "held") return;
        this.release(lock);
        lock.markLost();
    }

    async close(): Promise<void> {
        this.cancelTimer();
        for (const lock of this.locks.values()) lock.state = "released";
        await this.conn.close([{case: "keepOwner", value: {owner: this.owner, end: true}}]);
    }
}

/** A call that waits for a lock. */
class AcquireCall extends Call<Lock | undefined> {
    private lookupTimer: NodeJS.Timeout | undefined;
    private request: LockPiece | undefined;

    constructor(
        context: Context,
        private readonly options: LockOptions,
        private readonly nodeLocks: NodeLocks,
        private readonly lock: Lock,
        private readonly lookupMs: number,
    ) {
        super(context, options, Infinity, "lock");
    }

    protected override touches(): ReturnType<Call<Lock>["touches"]> {
        return {
            ranges: this.lock.place ? [] : [{address: this.lock.address, length: WORD_BYTES}],
            on: [this.nodeLocks.conn.node],
        };
    }

    private get busyError(): Why {
        return {
            status: "DEADLINE_EXCEEDED",
            node: this.nodeLocks.conn.node,
            text: `the lock ${shownName(this.lock.place) || `at 0x${this.lock.address.toString(16)}`} is held by others`,
        };
    }

    /** A request by name does not wait at first. Its response shows that the node is up; without one, the call fails after
     *  `lookupMs`, however long it would wait for the lock. */
    protected begin(): void {
        if (this.lock.place && this.lookupMs < this.timeoutMs) this.watchNode();
        this.send(!this.lookupTimer && this.options.wait !== false);
    }

    private watchNode(since = now()): void {
        this.lookupTimer = callAt(since + this.lookupMs, () => {
            const {burstEndedAt} = this.context.windows;
            if (!this.isUnderWay()) return;
            if (this.request!.state === "sent") this.watchNode();
            else if (burstEndedAt > since) this.watchNode(burstEndedAt);
            else this.timeOut(this.lookupMs);
        });
    }

    private send(wait: boolean): void {
        const {nodeLocks, lock, options} = this;
        nodeLocks.waiterCount++;
        this.request = nodeLocks.acquire(
            lock,
            wait,
            options.leaseMs ?? 0,
            (outcome) => {
                this.endRequest();
                if (outcome === "taken") this.succeed(lock);
                else if (outcome === "stale") this.send(wait);
                else if (!wait && options.wait !== false) this.send(true);
                else this.fail(this.busyError);
            },
            (reason) => {
                this.endRequest();
                if (lock.place && reason.status === "INVALID_ARGUMENT") this.succeed(undefined);
                else this.fail({...reason, node: nodeLocks.conn.node, text: `${nodeLocks.conn.title}: ${reason.text}`});
            },
        );
    }

    private endRequest(): void {
        this.nodeLocks.waiterCount--;
        clearTimeout(this.lookupTimer);
    }

    protected onTime(): void {
        this.timeOut(this.timeoutMs);
    }

    private timeOut(afterMs: number): void {
        const {conn} = this.nodeLocks,
            reason = conn.explainWaiting(this.request!, afterMs);
        this.cancel(
            this.request!.state === "sent"
                ? this.busyError
                : {...reason, node: conn.node, text: `${conn.title}: ${reason.text}`},
        );
    }

    cancel(reason: Why): void {
        const {nodeLocks, lock, request} = this;
        if (request) {
            const mayBeKnown = request.state === "sent" || request.sentBefore || lock.wasGranted;
            this.endRequest();
            nodeLocks.conn.abandon(request);
            if (mayBeKnown) nodeLocks.release(lock);
        }
        this.fail(reason);
    }
}

/** All locks of one Grid object. */
export class Locks {
    private readonly owner = randomBytes(16);
    private readonly byNode = new Map<number, NodeLocks>();
    private lastTicket = 0n;
    /** Number of acquire() calls in progress. */
    private calls = 0;
    private defaultName: string | undefined;

    /** `checkOpen` throws if the grid is closed. */
    constructor(
        private readonly context: Context,
        private readonly checkOpen: () => void,
    ) {}

    /** Acquires a lock by address or by name. Returns undefined if the node declines to resolve the name.
     *  Errors: McompError INVALID_ARGUMENT, and any error from the node. */
    async acquire(target: bigint | string, options: LockOptions, lookupMs: number): Promise<Lock | undefined> {
        const [address, place] =
            typeof target === "string" ? [lockByNameAddress(this.context), encodeLockName(target)] : [target, ""];
        const {shared = false, name = (this.defaultName ??= `${hostname()} ${process.pid}`), leaseMs} = options,
            node = nodeOf(this.context, address);
        const fail = (text: string) => new McompError({status: "INVALID_ARGUMENT", text});
        if (Buffer.byteLength(name) > NAME_BYTES_MAX)
            throw fail(
                `the name of a lock's holder has ${Buffer.byteLength(name)} bytes; the maximum is ${NAME_BYTES_MAX}`,
            );
        if (leaseMs !== undefined && !(leaseMs >= LEASE_MIN_MS && leaseMs <= LEASE_MAX_MS && Number.isInteger(leaseMs)))
            throw fail(`a lease of ${leaseMs} ms: it can have ${LEASE_MIN_MS} to ${LEASE_MAX_MS}`);
        const nodeLocks = this.byNode.getOrInsertComputed(node, () => new NodeLocks(this.context, this.owner, node));
        const {context} = this,
            lock = new Lock(nodeLocks, ++this.lastTicket, address, place, shared, name);
        try {
            return await (++this.calls > CALLS_MAX
                ? this.acquireInBurst(nodeLocks, lock, options, lookupMs)
                : new AcquireCall(context, options, nodeLocks, lock, lookupMs).run());
        } finally {
            this.calls--;
        }
    }

    /** The windows keep a burst within the node's limit of locks and waiters. */
    private async acquireInBurst(
        nodeLocks: NodeLocks,
        lock: Lock,
        options: LockOptions,
        lookupMs: number,
    ): Promise<Lock | undefined> {
        const {context} = this,
            held: Window[] = [];
        let timer: NodeJS.Timeout | undefined;
        try {
            for (const [key, size] of [
                [`lock ${options.wait !== false} ${lock.address} ${lock.place}`, WAITERS_MAX],
                [`locks ${nodeLocks.conn.node}`, REQUESTS_MAX],
            ] as const) {
                const window = context.windows.get(key, size);
                if (!window.tryEnter()) {
                    options = withDeadline(options, Infinity);
                    await new Admission(context, options, Infinity, window).run();
                }
                held.push(window);
                this.checkOpen();
            }
            timer = callAt(now() + STALL_MS, () => held.length > 1 && held.pop()!.leave()).unref();
            return await new AcquireCall(context, options, nodeLocks, lock, lookupMs).run();
        } finally {
            clearTimeout(timer);
            while (held.length > 0) held.pop()!.leave();
        }
    }

    /** Releases all locks and closes their connections. */
    async close(): Promise<void> {
        await Promise.all([...this.byNode.values()].map((nodeLocks) => nodeLocks.close()));
    }
}
