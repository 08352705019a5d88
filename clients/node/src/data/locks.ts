// SPDX-License-Identifier: Apache-2.0
// Locks that free themselves when their holder is gone: docs/protocol.md has the messages. A grid is one owner, with a connection of its own to each node at
// which it has locks, or waits for one; all requests about them go there, in order.
import {randomBytes} from "node:crypto";
import {hostname, uptime} from "node:os";
import {callAt, type Context, now} from "../base/context.js";
import {McompError, type Why} from "../base/errors.js";
import {withJSON} from "../base/json.js";
import {checkWord, type Integer, nodeOf, type Shape, toBigInt, WORD_BYTES} from "../base/split.js";
import {Call, type CallOptions} from "../conn/call.js";
import {Connection} from "../conn/connection.js";
import {type Frame, MessagePiece, type PieceOwner} from "../conn/piece.js";
import type {HoldersResult, Response, TakeResult} from "../gen/mcomp_pb.js";
import type {Op} from "../wire/frame.js";

const LEASE = 10000, LEASE_MIN = 1000, LEASE_MAX = 30000; // ms
const RENEWALS = 3;       // in a lease
const AGAIN = 100;        // ms: pause before what could not be done is tried again
const FOR_EVER = 0xffffffff;
const NAME_BYTES_MAX = 256;
const ALONE = 0xffffn;

/** How to take a lock. timeoutMs: default Infinity. */
export interface LockOptions extends CallOptions {
    /** With others that share it. Who wants it alone waits for all of them, and later ones wait for him. Default: alone. */
    readonly shared?: boolean | undefined;
    /** false: do not wait while others have it, but fail with DEADLINE_EXCEEDED. */
    readonly wait?: boolean | undefined;
    /** What others are told of the holder, at most 256 bytes. Default: "HOST PID". */
    readonly name?: string | undefined;
    /** Milliseconds after which a node frees all locks of this grid there if it hears nothing of us, 1000 to 30000. Default: as before, at first 10000. */
    readonly leaseMs?: number | undefined;
}

// ---- time ----

let slept = uptime() * 1000 - now();

/** Milliseconds by a clock that goes on while the machine sleeps. Costs nothing, and may lack what the machine has slept since the last look. */
function clock(): number {
    return now() + slept;
}

function exactClock(): number {
    const exact = uptime() * 1000; // in steps of 10 ms
    if (exact > clock() + AGAIN)
        slept = exact - now();
    return clock();
}

// ---- locks as users have them ----

/** A lock that was taken by {@link Grid.lock}. When its program is gone, the node frees it. */
export class Lock {
    /** @internal */
    state: "asked" | "held" | "over" = "asked";
    /** @internal Of the answer to its Take. */
    taken: Pick<TakeResult, "value" | "memory" | "holder"> = {value: 0n, memory: 0n, holder: 0n};
    /** @internal It is being told to the node that we have it. */
    isClaimed = false;
    private loss: AbortController | undefined;
    private isLost = false;

    /** @internal Use {@link Grid.lock}. */
    constructor(private readonly post: Post, readonly ticket: bigint,
        /** Of its 8 bytes. */
        readonly address: bigint,
        /** With others that share it. */
        readonly shared: boolean,
        /** That others are told of us. */
        readonly name: string) {}

    /** false: it is lost or released, or its lease is over. true: a moment ago the node said otherwise; only {@link Transaction.fence} makes sure. */
    get isHeld(): boolean {
        return this.state === "held" && exactClock() < this.post.end;
    }

    /** Fires when the lock is known to be lost; not when it is released. */
    get lost(): AbortSignal {
        this.loss ??= new AbortController();
        if (this.isLost)
            this.lose();
        return this.loss.signal;
    }

    /** Grows whenever a free lock is taken: with it, systems outside of the grid can tell a late holder from the present one. */
    get number(): bigint {
        return this.taken.value >> 16n;
    }

    /** As `id` of {@link LockHolder}. */
    get holderId(): bigint {
        return this.taken.holder;
    }

    /** @internal Bytes that change when the lock is lost. How many share it may change. */
    get guarded(): {address: bigint; bytes: Buffer} {
        const word = Buffer.alloc(WORD_BYTES), skip = this.shared ? 2 : 0;
        word.writeBigUInt64LE(this.taken.value);
        return {address: this.address + BigInt(skip), bytes: word.subarray(skip)};
    }

    /** Give it back. The next in line has it at once; nobody waits for that here. */
    release(): void {
        if (this.state === "held")
            this.post.leave(this);
    }

    /** For `using`: {@link release}. */
    [Symbol.dispose](): void {
        this.release();
    }

    /** @internal */
    lose(): void {
        this.isLost = true;
        this.loss?.abort(new McompError({status: "ABORTED", text: `the lock at 0x${this.address.toString(16)} is lost`}));
    }
}

/** Who has a lock, or a share of it. */
export interface LockHolder {
    /** As it gave it. */
    readonly name: string;
    /** Tells holders apart, and stays the same as long as it holds the lock. */
    readonly id: bigint;
    /** Since it took the lock, or since the server has started. */
    readonly heldMs: bigint;
    /** Of a secure grid, "user ana"; empty if you may not see what others do. */
    readonly user: string;
}

/** What a node tells of a lock: {@link Grid.watchLock}. */
export interface LockState {
    /** Another one whenever somebody has taken or released it. */
    readonly version: bigint;
    /** {@link Lock.number} of the last that took the free lock. */
    readonly number: bigint;
    /** It is held, and shared. */
    readonly shared: boolean;
    /** The longest first; at most 1000. */
    readonly holders: readonly LockHolder[];
    /** Of holders. */
    readonly total: number;
    /** That wait for it. */
    readonly waiting: number;
    /** Holders that have not come back since the node's server started; it waits for them for up to 5 s. */
    readonly unclaimed: number;
}

export function takeHolders({version, value, holders, total, waiting, unclaimed}: HoldersResult): LockState {
    const share = value & ALONE, all = holders.map(({name, id, heldMs, user}) => ({name, id, heldMs, user}));
    return withJSON({version, number: value >> 16n, shared: share > 0n && share < ALONE, holders: all, total, waiting, unclaimed});
}

/** There can be a lock. Errors: McompError INVALID_ARGUMENT, OUT_OF_RANGE. */
export function checkLock(shape: Shape, place: Integer): bigint {
    const address = toBigInt(place, "the lock's address");
    checkWord(shape, address, "the lock: ");
    if (address % BigInt(WORD_BYTES) !== 0n)
        throw new McompError({status: "INVALID_ARGUMENT",
            text: `a lock cannot be at 0x${address.toString(16)}: its address must be a multiple of ${WORD_BYTES}`});
    return address;
}

// ---- at one node ----

type Kind = "take" | "release" | "keepOwner";
type Result<Each extends Kind> = Extract<Response["result"], {case: Each}>["value"];

/** It is sent again whenever the connection is lost. */
class Request extends MessagePiece {
    /** When it was sent last, by clock(). */
    stamp = -Infinity;

    override encode(id: number, timeoutMs: number): Frame {
        this.stamp = clock();
        return super.encode(id, timeoutMs);
    }
}

/** What we have at one node. */
class Post {
    readonly conn: Connection;
    /** Of the lease, as far as we know, by clock(). */
    end = -Infinity;
    /** Callers that wait for locks. */
    asks = 0;
    private readonly locks = new Map<bigint, Lock>(); // by ticket
    private leaseMs = LEASE;
    private wantedMs = 0; // the lease that was asked for last, by this ticket; 0: none was. A new server learns it from each Take
    private leaseTicket = 0n;
    private renewAt = Infinity;
    private isKeeping = false;
    private timer: NodeJS.Timeout | undefined;
    private timerAt = Infinity;

    constructor(context: Context, readonly owner: Uint8Array, node: number) {
        const onConnection: Context["onConnection"] = (number, why, address) => {
            context.onConnection(number, why, address);
            if (!why)
                this.claimAll();
            else // connect again at once: the node frees the locks of an owner that is away for a second. What was under way is put in line first
                process.nextTick(() => this.claimAll());
        };
        this.conn = new Connection({...context, onConnection}, node);
    }

    /** isFirst: before all that waits to be sent. */
    private send<Each extends Kind>(op: Op, kind: Each, onAnswer: (result: Result<Each>) => void, onFailure: (why: Why, notDone: boolean) => void = () => {},
        isFirst = false): Request {
        let result: Result<Each> | undefined;
        const owner: PieceOwner = {
            pieceDone: () => {
                this.heard(request.stamp);
                onAnswer(result!);
            },
            pieceFailed: (_piece, notDone, why) => onFailure(why, notDone),
        };
        const request = new Request(owner, op, (answer) => {
            result = answer.case === kind ? answer.value as Result<Each> : undefined;
            return result !== undefined;
        });
        if (isFirst)
            this.conn.again([request]);
        else
            this.conn.append(request);
        return request;
    }

    /** A request that was sent then is answered. One that has waited for a lock meanwhile renews nothing. */
    private heard(at: number): void {
        if (at + this.leaseMs <= this.end)
            return;
        this.end = at + this.leaseMs;
        this.renewAt = at + this.leaseMs / RENEWALS;
    }

    // ---- the lease ----

    /** Look after it when something is due. A timer that comes too early does no harm. */
    private plan(): void {
        const at = Math.min(this.isKeeping ? Infinity : this.renewAt, this.locks.size > 0 ? this.end : Infinity);
        if (this.timerAt <= at || (this.locks.size === 0 && this.asks === 0))
            return;
        this.stop();
        this.timerAt = at;
        this.timer = callAt(now() + at - clock(), () => {
            this.stop();
            this.look();
            this.plan();
        }).unref();
    }

    private stop(): void {
        clearTimeout(this.timer);
        this.timerAt = Infinity;
    }

    private look(): void {
        const time = exactClock();
        if (time >= this.end)
            [...this.locks.values()].forEach((lock) => this.lose(lock));
        if (time < this.renewAt || this.isKeeping)
            return;
        const goOn = () => {
            this.isKeeping = false;
            this.plan();
        };
        this.isKeeping = true;
        this.send({case: "keepOwner", value: {owner: this.owner}}, "keepOwner", ({known, lost}) => {
            if (!known)
                this.claimAll();
            for (const ticket of lost)
                this.lose(this.locks.get(ticket));
            goOn();
        }, () => {
            this.renewAt = clock() + AGAIN;
            goOn();
        });
    }

    // ---- locks ----

    /** Fields of each message about a lock. */
    about({address, ticket, taken: {value, memory}}: Lock) {
        return {address, owner: this.owner, ticket, value, memory};
    }

    /** Ask for a lock. Returns the request. */
    take(lock: Lock, wait: boolean, leaseMs: number, onAnswer: (isTaken: boolean) => void, onFailure: (why: Why) => void): Request {
        if (leaseMs) {
            this.leaseTicket = lock.ticket;
            this.wantedMs = leaseMs;
            this.leaseMs = Math.min(this.leaseMs, leaseMs); // a longer one counts when the node has answered
        }
        const begun = clock(), value = {...this.about(lock), shared: lock.shared, name: lock.name, waitMs: wait ? FOR_EVER : 0, leaseMs: this.wantedMs,
            get waitedUs() { // looked at whenever it is sent: requests keep their order when the node's server is another
                return BigInt(Math.max(0, Math.round((clock() - begun) * 1000)));
            }};
        const request = this.send({case: "take", value}, "take", (result) => {
            if (lock.ticket >= this.leaseTicket)
                this.leaseMs = result.leaseMs;
            if (result.taken) {
                lock.taken = result;
                lock.state = "held";
                this.locks.set(lock.ticket, lock);
            }
            onAnswer(result.taken);
            this.plan();
        }, (why, notDone) => {
            if (!notDone)
                this.leave(lock); // the node may think that it is ours
            onFailure(why);
        });
        this.end = Math.min(this.end, clock() + this.leaseMs);
        this.renewAt = Math.min(this.renewAt, clock() + this.leaseMs / RENEWALS);
        this.plan();
        return request;
    }

    /** The node may not know, on this connection, what we have. */
    private claimAll(): void {
        for (const lock of this.locks.values()) {
            if (lock.isClaimed)
                continue; // on each connection that there is
            const {shared, name} = lock, value = {...this.about(lock), shared, name, leaseMs: this.wantedMs}, isOver = (isTaken: boolean) => {
                lock.isClaimed = false;
                if (!isTaken)
                    this.lose(lock);
            };
            lock.isClaimed = true;
            this.send({case: "take", value}, "take", ({taken}) => isOver(taken), () => isOver(false), true);
        }
    }

    /** Release it, or wait for it no more. */
    leave(lock: Lock): void {
        lock.state = "over";
        this.locks.delete(lock.ticket);
        this.send({case: "release", value: this.about(lock)}, "release", () => {});
    }

    /** It is ours no more, as far as we can know. Where the node thinks otherwise, others are to have it. */
    private lose(lock: Lock | undefined): void {
        if (lock?.state !== "held")
            return;
        this.leave(lock);
        lock.lose();
    }

    async close(): Promise<void> {
        this.stop();
        for (const lock of this.locks.values())
            lock.state = "over";
        await this.conn.close([{case: "keepOwner", value: {owner: this.owner, end: true}}]);
    }
}

/** A call that waits for a lock. */
class Taking extends Call<Lock> {
    private request: Request | undefined;

    constructor(context: Context, private readonly options: LockOptions, private readonly post: Post, private readonly lock: Lock) {
        super(context, options, Infinity, "lock");
    }

    protected override touches(): ReturnType<Call<Lock>["touches"]> {
        return {ranges: [{address: this.lock.address, length: WORD_BYTES}], on: [this.post.conn.node]};
    }

    private get refusal(): Why {
        return {status: "DEADLINE_EXCEEDED", node: this.post.conn.node, text: `the lock at 0x${this.lock.address.toString(16)} is held by others`};
    }

    protected begin(): void {
        const {post, lock, options: {wait = true, leaseMs = 0}} = this;
        post.asks++;
        this.request = post.take(lock, wait, leaseMs, (isTaken) => {
            post.asks--;
            if (isTaken)
                this.succeed(lock);
            else
                this.fail(this.refusal);
        }, (why) => {
            post.asks--;
            this.fail({...why, node: post.conn.node, text: `${post.conn.title}: ${why.text}`});
        });
    }

    protected onTime(): void {
        const {conn} = this.post, why = conn.explainWaiting(this.request!, this.timeoutMs);
        this.cancel(this.request!.state === "sent" ? this.refusal : {...why, node: conn.node, text: `${conn.title}: ${why.text}`});
    }

    cancel(why: Why): void {
        const {post, lock, request} = this;
        if (request) {
            const mayBeKnown = request.state === "sent" || request.sentBefore;
            post.asks--;
            post.conn.abandon(request);
            if (mayBeKnown)
                post.leave(lock);
        }
        this.fail(why);
    }
}

/** All locks of a grid. */
export class Locks {
    private readonly owner = randomBytes(16);
    private readonly posts = new Map<number, Post>();
    private lastTicket = 0n;

    constructor(private readonly context: Context) {}

    /** Errors: McompError INVALID_ARGUMENT, and those of the node. */
    async take(address: bigint, options: LockOptions): Promise<Lock> {
        const {shared = false, name = `${hostname()} ${process.pid}`, leaseMs} = options, node = nodeOf(this.context, address);
        const fail = (text: string) => new McompError({status: "INVALID_ARGUMENT", text});
        if (Buffer.byteLength(name) > NAME_BYTES_MAX)
            throw fail(`the name of a lock's holder has ${Buffer.byteLength(name)} bytes; the maximum is ${NAME_BYTES_MAX}`);
        if (leaseMs !== undefined && !(leaseMs >= LEASE_MIN && leaseMs <= LEASE_MAX && Number.isInteger(leaseMs)))
            throw fail(`a lease of ${leaseMs} ms: it can have ${LEASE_MIN} to ${LEASE_MAX}`);
        const post = this.posts.get(node) ?? new Post(this.context, this.owner, node);
        this.posts.set(node, post);
        return new Taking(this.context, options, post, new Lock(post, ++this.lastTicket, address, shared, name)).run();
    }

    /** Release all at once. */
    async close(): Promise<void> {
        await Promise.all([...this.posts.values()].map((post) => post.close()));
    }
}
