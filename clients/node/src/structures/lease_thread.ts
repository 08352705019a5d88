// SPDX-License-Identifier: Apache-2.0
// A worker thread that looks after leases when the event loop cannot: while it is blocked, and in process.exit().
//
// Each lease has a slot in shared memory, with a time at which it is overdue. As long as the event loop moves that time on, the thread sends nothing. Otherwise
// it renews the lease on a connection of its own. It also resolves an overdue take, whose job would wait in the socket until its lease has ended.
import {Worker} from "node:worker_threads";
import {type Context, now} from "../base/context.js";
import type {TxnName} from "../wire/packer.js";
import type {Spot} from "./backing_regions.js";
import {SLOT_WORDS, SOURCE, WORDS} from "./lease_thread_source.js";

const TABLE_SLOTS = 256; // allocated at a time
const TARGET_AGE = 10000; // ms: after this, the thread is sent a node's addresses and the certificate again
const NEVER = (1n << 64n) - 1n;

/** Returns true if an exit code reports a failure. Codes above 128 are the usual ones after a signal. */
export function isFailureCode(code: number): boolean {
    return code !== 0 && code <= 128;
}

/** The queue of a lease. */
export interface SlotQueue {
    readonly context: Context;
    readonly leaseMs: number;
    /** Milliseconds between renewals. */
    readonly renewalMs: number;
}

/** A node, as the thread knows it. */
interface Target {
    readonly id: bigint;
    sentAt: number;
}

class LeaseThread {
    private readonly worker: Worker | undefined;
    private readonly free: BigUint64Array[] = [];
    private readonly targets = new Map<Context, Target[]>();
    private lastId = 0n;
    private used = 0;
    private isRunning = false;
    private readonly onExit = (code: number) => this.giveBackAll(!isFailureCode(code));

    constructor() {
        const warn = (error: unknown) => {
            this.isRunning = false;
            process.emitWarning(`mcomp: the thread for leases has failed, so a blocked event loop may lose its jobs: ${String(error)}`);
        };
        try {
            this.worker = new Worker(SOURCE, {eval: true, execArgv: [], env: {}}).on("error", warn);
            this.worker.unref();
            this.isRunning = true;
        } catch (error) {
            warn(error);
        }
        process.on("exit", this.onExit);
    }

    allocate(): BigUint64Array {
        if (this.free.length === 0) {
            const table = new BigUint64Array(new SharedArrayBuffer(TABLE_SLOTS * SLOT_WORDS * BigUint64Array.BYTES_PER_ELEMENT));
            this.worker?.postMessage({table});
            for (let at = 0; at < table.length; at += SLOT_WORDS)
                this.free.push(table.subarray(at, at + SLOT_WORDS));
        }
        this.used++;
        return this.free.pop()!;
    }

    release(words: BigUint64Array): void {
        Atomics.store(words, WORDS.due, 0n);
        this.used--;
        this.free.push(words);
    }

    /** Tells the thread how to reach a node, unless that was done recently. Returns the id of the target. */
    target(context: Context, node: number): bigint {
        const known = this.targets.get(context) ?? this.targets.set(context, []).get(context)!;
        const target = known[node] ??= {id: ++this.lastId, sentAt: -Infinity};
        if (now() - target.sentAt > TARGET_AGE) {
            const {all, serving} = context.places[node]!, {segmentSize, connectTimeoutMs} = context;
            target.sentAt = now();
            this.worker?.postMessage({id: target.id, target: {endpoints: [...all.slice(serving), ...all.slice(0, serving)], segmentSize,
                hello: Uint8Array.from(context.conn(node).helloFrame()), timeoutMs: Math.min(connectTimeoutMs, 2 ** 31 - 1),
                ...context.identity?.exportFor(node)}});
        }
        return target.id;
    }

    /** Forgets a grid that was closed. After the last one, ends the thread and returns true. */
    forget(context: Context): boolean {
        this.targets.get(context)?.forEach(({id}) => this.worker?.postMessage({id}));
        if (!this.targets.delete(context) || this.targets.size > 0)
            return false;
        process.off("exit", this.onExit);
        void this.worker?.terminate();
        return true;
    }

    /** Blocks until the thread has ended all leases, for at most the connect timeout. */
    private giveBackAll(isClean: boolean): void {
        if (this.used === 0 || !this.isRunning)
            return;
        const finished = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
        this.worker!.postMessage({exit: {isClean, finished}});
        Atomics.wait(finished, 0, 0, Math.max(0, ...[...this.targets.keys()].map(({connectTimeoutMs}) => connectTimeoutMs)));
    }
}

let thread: LeaseThread | undefined;

/** A grid was closed. */
export function forgetGrid(context: Context): void {
    if (thread?.forget(context))
        thread = undefined;
}

/** What the thread knows of one lease. */
export class Slot {
    private readonly thread = thread ??= new LeaseThread();
    private words: BigUint64Array | undefined = this.thread.allocate();
    private node = 0;

    constructor(private readonly queue: SlotQueue) {}

    /** Describes a take that is being sent. Call postpone() afterwards. */
    setTake(spot: Spot, {session, lane, generation, sequence}: TxnName): void {
        this.change((words) => {
            this.writeQueue(words, spot);
            words[WORDS.number] = 0n;
            words[WORDS.session] = BigInt(session);
            words[WORDS.lane] = BigInt(lane);
            words[WORDS.generation] = generation;
            words[WORDS.sequence] = sequence;
        });
    }

    setJob(number: bigint, token: bigint): void {
        this.change((words) => {
            words[WORDS.number] = number;
            words[WORDS.token] = token;
        });
    }

    setDone(): void {
        this.change((words) => (words[WORDS.isDone] = 1n));
    }

    /** The lease was good at this time of process.hrtime.bigint(). The thread takes over when the next renewal is late by a quarter. */
    postpone(since: bigint): void {
        if (!this.words)
            return;
        this.thread.target(this.queue.context, this.node);
        Atomics.store(this.words, WORDS.due, since + BigInt(Math.ceil(this.queue.renewalMs * 1.25e6)));
    }

    /** Whether the thread may have taken over. */
    get isOverdue(): boolean {
        return this.words !== undefined && this.words[WORDS.due]! <= process.hrtime.bigint();
    }

    /** The thread is to look at the slot only if the process exits. */
    park(): void {
        if (this.words)
            Atomics.store(this.words, WORDS.due, NEVER);
    }

    release(): void {
        if (this.words)
            this.thread.release(this.words);
        this.words = undefined;
    }

    private writeQueue(words: BigUint64Array, {node, part}: Spot): void {
        this.node = node;
        words[WORDS.target] = this.thread.target(this.queue.context, node);
        words[WORDS.address] = part.address;
        words[WORDS.length] = part.length;
        words[WORDS.partId] = part.id;
        words[WORDS.leaseMs] = BigInt(this.queue.leaseMs);
        words[WORDS.renewalMs] = BigInt(this.queue.renewalMs);
        words[WORDS.isDone] = 0n;
    }

    /** Writes under a sequence lock. */
    private change(write: (words: BigUint64Array) => void): void {
        const {words} = this;
        if (!words)
            return;
        Atomics.add(words, WORDS.version, 1n);
        write(words);
        Atomics.add(words, WORDS.version, 1n);
    }
}
