// SPDX-License-Identifier: Apache-2.0
// A worker thread that manages leases when the event loop cannot: while it is blocked, and during process.exit().
//
// Each lease has a slot in shared memory with a due time. While the event loop keeps advancing that time, the thread
// sends nothing. Otherwise it renews the lease on its own connection. It also resolves an overdue take, whose job would
// sit in the socket buffer until its lease expired.
// The code that runs in the thread is in lease_thread/.
import {Worker} from "node:worker_threads";
import {type Context, now} from "../base/context.js";
import {encodeHello} from "../conn/hello.js";
import {SOURCE} from "../gen/lease_thread_source.js";
import {slotAddress} from "../regions/directory.js";
import type {TxnId} from "../wire/packer.js";
import type {PartLocation} from "./opener.js";
import {type Message, NEVER, SLOT_WORDS, WORDS} from "./lease_thread/shared.js";

const TABLE_SLOTS = 256; // slots per allocation
const SHORT_LEASE_MS = 10000; // a shorter lease might expire while a busy machine initializes the codec
// after this time, the nodes' addresses and the certificate are sent to the thread again
const TARGET_REFRESH_MS = 10000;

/** Returns true if an exit code reports a failure. Codes above 128 are the usual ones after a signal. */
export function isFailureCode(code: number): boolean {
    return code !== 0 && code <= 128;
}

/** The queue settings that a slot needs. */
export interface SlotQueue {
    readonly context: Context;
    readonly leaseMs: number;
    /** Milliseconds between renewals. */
    readonly renewalMs: number;
}

/** A grid whose connection details have been sent to the thread. */
interface Target {
    readonly id: bigint;
    readonly sentAt: number;
    /** The number of nodes plus the number of moves when the addresses were sent. */
    readonly version: number;
}

class LeaseThread {
    private readonly worker: Worker | undefined;
    private readonly free: BigUint64Array[] = [];
    private readonly targets = new Map<Context, Target>();
    private lastId = 0n;
    private used = 0;
    private isRunning = false;
    private isPreloaded = false;
    private readonly onExit = (code: number) => this.releaseAll(!isFailureCode(code));

    constructor() {
        const warn = (error: unknown) => {
            this.isRunning = false;
            process.emitWarning(
                `mcomp: the thread for leases has failed, so a blocked event loop may lose its jobs: ${String(error)}`,
            );
        };
        try {
            this.worker = new Worker(SOURCE, {eval: true, execArgv: [], env: {}}).on("error", warn);
            // Earlier messages wait for the thread to start, so their times are too old to set its clock exactly.
            this.worker.once("message", () => this.post({kind: "clock"}));
            this.worker.unref();
            this.isRunning = true;
        } catch (error) {
            warn(error);
        }
        process.on("exit", this.onExit);
    }

    /** Makes the thread initialize its codec now, instead of before its first request. */
    preload(): void {
        if (!this.isPreloaded) this.post({kind: "preload"});
        this.isPreloaded = true;
    }

    allocate(): BigUint64Array {
        if (this.free.length === 0) {
            const table = new BigUint64Array(
                new SharedArrayBuffer(TABLE_SLOTS * SLOT_WORDS * BigUint64Array.BYTES_PER_ELEMENT),
            );
            this.post({kind: "addSlots", table});
            for (let at = 0; at < table.length; at += SLOT_WORDS) this.free.push(table.subarray(at, at + SLOT_WORDS));
        }
        this.used++;
        return this.free.pop()!;
    }

    release(words: BigUint64Array): void {
        Atomics.store(words, WORDS.due, 0n);
        this.used--;
        this.free.push(words);
    }

    /** Sends a grid's connection details to the thread, unless that was done recently. Returns the target's id. */
    target(context: Context): bigint {
        const target = this.targets.get(context) ?? {id: ++this.lastId, sentAt: -Infinity, version: 0},
            {listed, moves} = context.nodes,
            version = listed.length + moves;
        if (now() - target.sentAt > TARGET_REFRESH_MS || target.version < version) {
            const {segmentSize, connectTimeoutMs, config, identity} = context;
            this.targets.set(context, {id: target.id, sentAt: now(), version});
            this.post({
                kind: "setGrid",
                id: target.id,
                grid: {
                    nodes: listed.map(({all, serving}) => [...all.slice(serving), ...all.slice(0, serving)]),
                    initialNodes: config.nodes.length,
                    segmentSize,
                    hello: Uint8Array.from(encodeHello(context, undefined)),
                    timeoutMs: Math.min(connectTimeoutMs, 2 ** 31 - 1),
                    ...identity?.exportSettings(),
                },
            });
        }
        return target.id;
    }

    /** Unregisters a closed grid. If it was the last one, stops the thread and returns true. */
    unregister(context: Context): boolean {
        const target = this.targets.get(context);
        if (target) this.post({kind: "removeGrid", id: target.id});
        if (!this.targets.delete(context) || this.targets.size > 0) return false;
        process.off("exit", this.onExit);
        void this.worker?.terminate();
        return true;
    }

    private post(message: Message): void {
        this.worker?.postMessage({...message, sentAt: process.hrtime.bigint()});
    }

    /** Blocks until the thread has released all leases, for at most the connect timeout. */
    private releaseAll(isClean: boolean): void {
        if (this.used === 0 || !this.isRunning) return;
        const finished = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
        this.post({kind: "exit", isClean, finished});
        Atomics.wait(
            finished,
            0,
            0,
            Math.max(0, ...[...this.targets.keys()].map(({connectTimeoutMs}) => connectTimeoutMs)),
        );
    }
}

let thread: LeaseThread | undefined;

/** Unregisters a closed grid from the lease thread. */
export function unregisterGrid(context: Context): void {
    if (thread?.unregister(context)) thread = undefined;
}

/** One lease's state in the memory that is shared with the thread. */
export class LeaseSlot {
    private readonly thread = (thread ??= new LeaseThread());
    private words: BigUint64Array | undefined = this.thread.allocate();

    constructor(private readonly queue: SlotQueue) {
        if (queue.leaseMs < SHORT_LEASE_MS) this.thread.preload();
    }

    /** Records a take request that is being sent. Call postpone() afterwards. */
    setTake(location: PartLocation, {session, lane, generation, sequence}: TxnId): void {
        this.change((words) => {
            this.writeQueue(words, location);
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

    /** Records that the lease was valid at `since`, a process.hrtime.bigint() value. The thread takes over when the
     *  next renewal is a quarter of an interval late. */
    postpone(since: bigint): void {
        if (!this.words) return;
        this.thread.target(this.queue.context);
        Atomics.store(this.words, WORDS.due, since + BigInt(Math.ceil(this.queue.renewalMs * 1.25e6)));
    }

    /** Whether the thread may have taken over. */
    get isOverdue(): boolean {
        return this.words !== undefined && this.words[WORDS.due]! <= process.hrtime.bigint();
    }

    /** Makes the thread ignore the slot unless the process exits. */
    park(): void {
        if (this.words) Atomics.store(this.words, WORDS.due, NEVER);
    }

    release(): void {
        if (this.words) this.thread.release(this.words);
        this.words = undefined;
    }

    private writeQueue(words: BigUint64Array, {entry, part}: PartLocation): void {
        const {context} = this.queue;
        words[WORDS.grid] = this.thread.target(context);
        words[WORDS.entry] = slotAddress(context.initialSize, entry.slot);
        words[WORDS.address] = part.address;
        words[WORDS.length] = part.length;
        words[WORDS.partId] = part.id;
        words[WORDS.leaseMs] = BigInt(this.queue.leaseMs);
        words[WORDS.renewalMs] = BigInt(this.queue.renewalMs);
        words[WORDS.isDone] = 0n;
    }

    /** Modifies the slot under its sequence lock. */
    private change(write: (words: BigUint64Array) => void): void {
        const {words} = this;
        if (!words) return;
        Atomics.add(words, WORDS.version, 1n);
        write(words);
        Atomics.add(words, WORDS.version, 1n);
    }
}
