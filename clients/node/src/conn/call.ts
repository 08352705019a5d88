// SPDX-License-Identifier: Apache-2.0
// Calls: what a user awaits, with its time-out and AbortSignal; and those that consist of plain pieces.
import type {Timed} from "../base/clock.js";
import {type Context, hold, letGo, now} from "../base/context.js";
import {type Failure, McompError, MEMORY_GONE, type Outcome, type Why} from "../base/errors.js";
import {type CallInfo, isTraced, trace} from "../base/hooks.js";
import {withJSON} from "../base/json.js";
import {append} from "../base/lists.js";
import {MultiPiece, type Piece, type PieceOwner, ReadPiece} from "./piece.js";
import {type CallRange, type Note, sumUp} from "../base/ranges.js";
import type {Split, Waiter, Window} from "./window.js";

/** Options of each call. */
export interface CallOptions {
    /** Milliseconds until the call is given up; Infinity: never. Default: that of the grid. */
    timeoutMs?: number | undefined;
    /** Ends the call when it fires. */
    signal?: AbortSignal | undefined;
}

/** The key under which the requests of one call share their deadline. No option of a user can collide with it. */
export const DEADLINE = Symbol("deadline");

/** What the requests of one call share. */
export interface Deadline {
    /** On the now() clock. */
    at: number;
    /** True if it comes from the grid's timeout, which restarts whenever a call ahead succeeds. */
    readonly isDefault: boolean;
    /** True once a request has passed a window. The later ones do not queue again. */
    isAdmitted?: boolean;
    /** Why the call last started over. */
    retryReason?: string;
}

/** The options of a request that may be part of a larger call. */
export interface TimedOptions extends CallOptions {
    readonly [DEADLINE]?: Deadline | undefined;
}

/** Errors: RangeError. */
export function checkTimeout(timeoutMs: number, what = "timeoutMs"): number {
    if (typeof timeoutMs !== "number" || !(timeoutMs > 0))
        throw new RangeError(`${what} = ${String(timeoutMs)} is no time: give milliseconds, more than 0, or Infinity`);
    return timeoutMs;
}

/** Something that a signal ends. */
export interface Abortable {
    abort(): void;
}

/** What is under way that a signal ends. It has one listener for all of that: with one for each, many calls would take long to leave. */
const endedBy = new WeakMap<AbortSignal, Set<Abortable>>();

function onAbort({target}: Event): void {
    for (const one of endedBy.get(target as AbortSignal) ?? [])
        one.abort();
}

/** Have something ended by a signal that has not fired yet. */
export function listen(signal: AbortSignal, one: Abortable): void {
    let all = endedBy.get(signal);
    if (!all) {
        endedBy.set(signal, all = new Set());
        signal.addEventListener("abort", onAbort);
    }
    all.add(one);
}

export function stopListening(signal: AbortSignal, one: Abortable): void {
    const all = endedBy.get(signal);
    if (!all?.delete(one) || all.size > 0)
        return;
    endedBy.delete(signal);
    signal.removeEventListener("abort", onAbort);
}

/** The error is made two steps later. By then the promise of the call follows this one, so that the stack leads to the caller. */
function failing(failure: Failure): Promise<never> {
    return Promise.resolve().then().then(() => {
        throw new McompError(failure);
    });
}

/** Something that a user awaits. While it is under way it keeps the process alive. */
export abstract class Call<Result> implements Timed<Call<unknown>> {
    next: Call<unknown> | undefined = undefined; // of the grid's
    previous: Call<unknown> | undefined = undefined;
    readonly timeoutMs: number;
    /** On the clock of now(). */
    deadline: number;
    /** See Deadline. */
    readonly isDefault: boolean;
    wakeAt = Infinity;
    /** The window in which it has a slot. */
    protected window: Window | undefined = undefined;
    private waiter: Waiter | undefined = undefined;
    private readonly shared: Deadline | undefined;
    private readonly signal: AbortSignal | undefined;
    private readonly retryReason: string | undefined;
    private resolve!: (result: Result | Promise<never>) => void;

    /** operation: its name for those who trace calls; undefined: it is a part of another. */
    constructor(protected readonly context: Context, options: TimedOptions, defaultMs: number, private readonly operation?: string) {
        this.timeoutMs = checkTimeout(options.timeoutMs ?? defaultMs);
        const shared = this.shared = options[DEADLINE];
        this.isDefault = shared?.isDefault ?? options.timeoutMs === undefined;
        this.deadline = shared?.at ?? now() + this.timeoutMs;
        this.retryReason = shared?.retryReason;
        this.signal = options.signal;
    }

    /** Returns the time from which its timeout counts, or undefined if it has none. */
    getStartTime(): number | undefined {
        return this.timeoutMs === Infinity ? undefined : this.deadline - this.timeoutMs;
    }

    /** Do it. Errors: McompError. */
    run(): Promise<Result> {
        return this.operation && isTraced() ? trace(this.describe(this.operation), () => this.make()) : this.make();
    }

    private describe(operation: string): CallInfo {
        const {config: {grid}, nodes} = this.context, {ranges, on} = this.touches(), [node, other] = new Set(on), one = other === undefined ? node : undefined;
        return withJSON({grid, operation, ranges: ranges.map(({address, length}) => ({address, length: BigInt(length)})), node: one,
            address: one === undefined ? undefined : nodes.listed[one]!.config.address});
    }

    /** What it is about, and the numbers of the nodes. */
    protected touches(): {ranges: readonly {address: bigint; length: bigint | number}[]; on: readonly number[]} {
        return {ranges: [], on: []};
    }

    private make(): Promise<Result> {
        return new Promise((resolve) => {
            this.resolve = resolve;
            if (this.context.calls.first)
                this.context.windows.beginBurst();
            this.context.calls.add(this as Call<unknown>);
            this.context.windows.watchEventLoop();
            hold();
            this.wakeBy(this.deadline);
            if (this.signal?.aborted) {
                this.abort();
                return;
            }
            if (this.signal)
                listen(this.signal, this);
            this.start();
        });
    }

    /** Calls begin(), or enter() if it needs a slot in a window. */
    protected start(): void {
        this.begin();
    }

    /** Calls begin() as soon as it has a slot in this window. */
    protected enter(window: Window, split?: Split): void {
        if (this.shared?.isAdmitted) {
            window.free--;
        } else if (!window.tryEnter()) {
            this.queue(window, split);
            return;
        }
        this.beginIn(window);
    }

    private queue(window: Window, split: Split | undefined): void {
        window.wait(this.waiter = {next: undefined, previous: undefined, window, split, admit: () => this.admit()});
    }

    private admit(): boolean {
        const {window} = this.waiter!;
        this.restartTimeout(window.succeededAt);
        if (now() >= this.deadline) {
            this.timeOutInQueue(window);
            return false;
        }
        this.waiter = undefined;
        this.wakeBy(this.deadline);
        this.beginIn(window);
        return true;
    }

    private beginIn(window: Window): void {
        this.window = window;
        this.begin();
        if (this.shared && this.window)
            this.shared.isAdmitted = true;
    }

    private timeOutInQueue({failure}: Window): void {
        const text = `timed out after ${this.timeoutMs} ms waiting for this program's earlier calls; nothing was sent`;
        this.cancel(failure && failure.status !== "ABORTED"
            ? {status: failure.status, node: failure.node, text: `${text}. The last one failed: ${failure.text}`} : {status: "DEADLINE_EXCEEDED", text});
    }

    /** Makes the default timeout count from this time, at which a call ahead has succeeded. */
    restartTimeout(at: number): void {
        if (!this.isDefault || !(at + this.timeoutMs > this.deadline)) // NaN if there is no timeout
            return;
        this.deadline = at + this.timeoutMs;
        if (this.shared && this.shared.at < this.deadline)
            this.shared.at = this.deadline;
    }

    /** Extends the default timeout, because the program has spent this many milliseconds starting calls. */
    postpone(ms: number): void {
        const before = this.deadline;
        this.restartTimeout(Math.min(now(), before - this.timeoutMs + ms));
        if (this.wakeAt === before)
            this.wakeBy(this.deadline);
    }

    /** Call it when the time is up while it waits for calls ahead, of which one last succeeded at this time. Returns true if it may go on waiting. While
     *  any queue advances, those calls may be waiting in it. */
    protected keepsWaiting(succeededAt: number): boolean {
        this.restartTimeout(succeededAt);
        const at = this.isDefault ? Math.max(this.deadline, this.context.windows.succeededAt + this.timeoutMs) : this.deadline;
        if (at <= now())
            return false;
        this.wakeBy(at);
        return true;
    }

    /** Its signal fires, or has fired. */
    abort(): void {
        this.cancel({status: "CANCELLED", text: "the call was cancelled by its AbortSignal", cause: this.signal?.reason as unknown});
    }

    /** Have onTime() called at this time, and not at the one that was given before. */
    protected wakeBy(at: number): void {
        this.wakeAt = at;
        this.context.calls.wakeBy(at);
    }

    wake(): void {
        const {waiter} = this;
        if (waiter) {
            if (!this.keepsWaiting(waiter.window.succeededAt))
                this.timeOutInQueue(waiter.window);
        } else {
            this.onTime();
        }
    }

    isUnderWay(): boolean {
        return this.context.calls.has(this as Call<unknown>);
    }

    /** To be called once it has succeeded. */
    protected succeed(result: Result): void {
        this.end();
        this.resolve(result);
    }

    protected fail(failure: Failure): void {
        this.end(failure);
        if (this.retryReason && failure.status === "DEADLINE_EXCEEDED")
            failure = {...failure, text: `${failure.text}; an earlier attempt failed: ${this.retryReason}`};
        this.resolve(failing(failure));
    }

    private end(failure?: Failure): void {
        if (this.signal)
            stopListening(this.signal, this);
        if (this.isUnderWay())
            letGo();
        this.context.calls.remove(this as Call<unknown>);
        const {window, waiter} = this;
        this.window = this.waiter = undefined;
        waiter?.window.stopWaiting(waiter);
        window?.leave(failure);
    }

    protected abstract begin(): void;
    /** Its time is over. */
    protected abstract onTime(): void;
    /** It is under way, and shall end for this reason. */
    abstract cancel(why: Why): void;
}

/** A call that consists of pieces on one or more nodes. */
export class PlainCall extends Call<void> implements PieceOwner {
    /** False if it needs no slot in a window, since the node may delay its response. */
    isBounded = true;
    private pieces: Piece[] = []; // that have not ended. Usually there is one, for which a Set would take longer
    private readonly notes: Note[] = [];
    private failure: Why | undefined;

    /** ranges: as the user gave them, for an error. */
    constructor(context: Context, options: CallOptions, defaultMs: number, private readonly ranges: readonly CallRange[], operation?: string) {
        super(context, options, defaultMs, operation);
    }

    protected override touches(): ReturnType<Call<void>["touches"]> {
        return {ranges: this.ranges, on: this.pieces.map((piece) => piece.conn!.node)};
    }

    /** Before run(): a part of it. */
    add(node: number, piece: Piece): void {
        piece.conn ??= this.context.conn(node);
        this.pieces = append(this.pieces, piece);
    }

    protected override start(): void {
        const {pieces} = this, {windows} = this.context;
        if (this.isBounded && pieces.length > 0)
            this.enter(pieces.length === 1 ? windows.ofNode(pieces[0]!.conn!.node) : windows.get(pieces.map(({conn}) => conn!.node).join()));
        else
            this.begin();
    }

    override postpone(ms: number): void {
        super.postpone(ms);
        for (const piece of this.pieces)
            piece.deadline = this.deadline;
    }

    protected begin(): void {
        for (const piece of this.pieces) {
            piece.deadline = this.deadline;
            piece.conn!.append(piece);
        }
        this.finishIfDone();
    }

    pieceCut(first: Piece): void {
        this.pieces.push(first);
    }

    pieceDone(piece: Piece): void {
        const {pieces} = this, at = pieces.indexOf(piece);
        if (at === pieces.length - 1)
            pieces.pop();
        else if (at >= 0)
            pieces.splice(at, 1);
        this.finishIfDone();
    }

    pieceFailed(piece: Piece, notDone: boolean, why: Why): void {
        this.blame(piece, why);
        this.note(piece, notDone && !piece.sentBefore);
        this.pieceDone(piece);
    }

    private blame(piece: Piece, why: Why): void {
        const {node, title} = piece.conn!;
        this.failure ??= why === MEMORY_GONE ? why : {...why, node, text: `${title}: ${why.text}`}; // for that no node is to blame
    }

    private note(piece: Piece, notDone: boolean): void {
        const changed: Outcome = notDone ? "notDone" : "unknown";
        if (piece instanceof MultiPiece)
            this.notes.push(...piece.parts.map(({at, length, write}) => ({at, length, outcome: write ? changed : "notDone"} as const)));
        else
            this.notes.push({at: piece.at, length: piece.bytes, outcome: piece instanceof ReadPiece ? "notDone" : changed});
    }

    protected onTime(): void {
        for (const piece of this.pieces)
            this.blame(piece, piece.conn!.explainWaiting(piece, this.timeoutMs));
        this.giveUp();
    }

    cancel(why: Why): void {
        this.failure ??= why;
        this.giveUp();
    }

    private giveUp(): void {
        for (const piece of this.pieces) {
            this.note(piece, piece.state !== "sent" && !piece.sentBefore);
            piece.conn!.abandon(piece);
        }
        this.pieces.length = 0;
        this.finishIfDone();
    }

    private finishIfDone(): void {
        if (this.pieces.length > 0 || !this.isUnderWay())
            return;
        if (this.failure)
            this.fail({...this.failure, ranges: sumUp(this.ranges, this.notes)});
        else
            this.succeed();
    }
}
