// SPDX-License-Identifier: Apache-2.0
// Watching a range: one request is under way for each part of it, of at most 1024 pages on one node. Its answer waits until all that it changes has been told;
// then the next one is sent, with the versions seen by then. So nothing piles up, and a lost connection loses nothing.
import {callAt, type Context, hold, letGo, now} from "../base/context.js";
import {McompError, type StatusName, type Why} from "../base/errors.js";
import {withJSON} from "../base/json.js";
import {checkRange, splitRange} from "../base/split.js";
import {type Abortable, type CallOptions, checkTimeout, listen, stopListening} from "../conn/call.js";
import {Connection} from "../conn/connection.js";
import {type Frame, Piece, type PieceOwner} from "../conn/piece.js";
import type {Response, WatchedPage, WatchResult} from "../gen/mcomp_pb.js";
import type {Region} from "../regions/region.js";
import {encodeRequest} from "../wire/frame.js";

const PAGE = 4096;
const BYTES_MAX = 16 << 20;
const PART_PAGES = 1024;
const CONN_PAGES = 8192;     // that a node watches for one connection
const LOST_AFTER = 3000;     // ms without an answer
const NODE_WAITS = 1000;     // ms: then it answers that nothing has changed, so that we know it is there
const GAP_BYTES = 8;         // that are equal do not end a difference,
const DIFFERENCES_MAX = 4;   // unless a page has more of them: then the last is all the rest
const PASSES = new Set<StatusName>(["UNAVAILABLE", "DEADLINE_EXCEEDED", "RESOURCE_EXHAUSTED"]); // by itself; for all else somebody must do something

/** A part of a watched range, on one node. */
interface ChangedRange {
    readonly node: number;
    readonly address: bigint;
    readonly length: bigint;
}

/** What {@link Grid.watch} tells:
 *
 *  * `begin`: the bytes of a part of the range, up to 4 MiB on one node, have come; from now on its changes are told
 *  * `bytes`: where `before` and `after` differ, with at most 8 equal bytes in between. `writes`: how many there were to the page of 4096 bytes since the last
 *    look, 0n: not known. With more than one, states in between were not seen, or the writes were elsewhere in the page
 *  * `lost`: the part's node does not answer, and why. What changes meanwhile is told when it does, the last state of it
 *  * `back`: it answers again */
export type Change = ChangedRange & ({readonly kind: "begin" | "back"} | {readonly kind: "lost"; readonly error: McompError}
    | {readonly kind: "bytes"; readonly before: Buffer; readonly after: Buffer; readonly writes: bigint});

function pagesOf(address: bigint, length: number): number {
    const page = BigInt(PAGE);
    return Number((address + BigInt(length) - 1n) / page - address / page) + 1;
}

/** Where bytes differ, from the first to behind the last. */
function findDifferences(before: Uint8Array, after: Uint8Array): [number, number][] {
    const found: [number, number][] = [];
    for (let i = 0; i < after.length; i++) {
        const last = found[found.length - 1];
        if (before[i] === after[i])
            continue;
        if (last && (i - last[1] <= GAP_BYTES || found.length === DIFFERENCES_MAX))
            last[1] = i + 1;
        else
            found.push([i, i + 1]);
    }
    return found;
}

class WatchPiece extends Piece {
    readonly mayRepeat = true;
    readonly bytes = 0;

    constructor(private readonly part: Part) {
        super(part);
    }

    encode(id: number, timeoutMs: number): Frame {
        const {address, length, seen, segmentId, region} = this.part, waitMs = Math.min(NODE_WAITS, Math.ceil((timeoutMs || Infinity) / 3));
        const value = {address, length: BigInt(length), seen, segmentId, waitMs};
        return {head: encodeRequest(id, timeoutMs, {case: "watch", value}, region?.epochs.of(this.conn!.node))};
    }

    take({result}: Response): boolean {
        return result.case === "watch" && this.part.take(result.value);
    }
}

/** As much of a range as one request can watch. */
export class Part implements PieceOwner {
    /** Of each page the version that was told, 0n: none. */
    seen: bigint[];
    segmentId = 0n;
    private piece: WatchPiece | undefined;
    private timer: NodeJS.Timeout | undefined;
    /** Pages that have come, and are not told yet. */
    private fresh: Pick<WatchedPage, "index" | "version" | "data">[] = [];
    /** Of the page before them. */
    private readonly changes: (Change & {kind: "bytes"})[] = [];
    private begun = false;
    private why: Why | undefined; // it is lost
    private news: "begin" | "lost" | "back" | undefined;

    /** copy: its bytes, as they were told. */
    constructor(private readonly watch: Pick<Watch, "serve" | "cancel">, private readonly conn: Connection, readonly address: bigint,
        private readonly copy: Buffer, readonly region?: Region) {
        this.seen = new Array<bigint>(pagesOf(address, copy.length)).fill(0n);
    }

    get length(): number {
        return this.copy.length;
    }

    get isAsked(): boolean {
        return this.piece !== undefined;
    }

    // ---- asking ----

    ask(timeoutMs: number): void {
        const piece = this.piece = new WatchPiece(this), deadline = piece.deadline = now() + timeoutMs;
        if (!this.region || this.region.isCurrent(this.address, this.length))
            this.conn.append(piece);
        else
            this.region.confirm(this.address, this.length, {timeoutMs}).then(() => this.piece === piece && this.conn.append(piece),
                (error: McompError) => this.piece === piece && this.failed({status: error.status, text: error.message, node: error.node, cause: error.cause}));
        if (timeoutMs !== Infinity)
            this.timer = callAt(deadline, () => this.piece === piece && this.onTime(piece, timeoutMs)).unref();
    }

    private onTime(piece: WatchPiece, timeoutMs: number): void {
        const why = this.conn.explainWaiting(piece, timeoutMs);
        this.leave();
        this.pieceFailed(piece, true, why);
    }

    /** Nobody wants an answer any more. */
    leave(): void {
        if (this.piece)
            this.conn.abandon(this.piece);
        this.forget();
    }

    private forget(): void {
        clearTimeout(this.timer);
        this.piece = this.timer = undefined;
    }

    /** What a node answers. false: it makes no sense. */
    take({pages, segmentId}: WatchResult): boolean {
        if (pages.some(({index, version, data}) => index >= this.seen.length || version === 0n || data.length !== this.share(index).length))
            return false;
        if (segmentId !== this.segmentId) // other memory: what was seen of the former says nothing
            this.seen.fill(0n);
        this.segmentId = segmentId;
        this.fresh = pages.map(({index, version, data}) => ({index, version, data: Buffer.from(data)}));
        return true;
    }

    pieceDone(): void {
        this.forget();
        if (this.why)
            this.news = this.news === "lost" ? undefined : "back";
        this.why = undefined;
        this.watch.serve();
    }

    pieceFailed(_piece: Piece, _notDone: boolean, reason: Why): void {
        const {node, title} = this.conn;
        if (this.region && reason.status === "ABORTED") { // look again whether it is there
            this.forget();
            this.watch.serve();
        } else {
            this.failed({...reason, node, text: `${title}: ${reason.text}`});
        }
    }

    private failed(why: Why): void {
        this.forget();
        if (!PASSES.has(why.status)) {
            this.watch.cancel(why);
            return;
        }
        if (!this.why)
            this.news = "lost";
        this.why ??= why;
        this.watch.serve();
    }

    // ---- telling ----

    /** What the part has of a page. */
    private share(index: number): Buffer {
        const begin = index * PAGE - Number(this.address % BigInt(PAGE));
        return this.copy.subarray(Math.max(0, begin), begin + PAGE);
    }

    /** The next thing to tell; undefined: there is none. */
    next(): Change | undefined {
        const {node} = this.conn, range = {node, address: this.address, length: BigInt(this.length)};
        while (!this.news) {
            const change = this.changes.shift(), page = change ? undefined : this.fresh.shift();
            if (change) {
                this.copy.set(change.after, Number(change.address - this.address));
                return change;
            }
            if (page)
                this.open(page);
            else if (this.begun || this.seen.includes(0n))
                return undefined;
            else
                this.news = "begin";
        }
        const kind = this.news;
        this.news = undefined;
        this.begun ||= kind === "begin";
        return withJSON(kind === "lost" ? {kind, ...range, error: new McompError(this.why!)} : {kind, ...range});
    }

    /** Find out what a page changes. */
    private open({index, version, data}: Pick<WatchedPage, "index" | "version" | "data">): void {
        const share = this.share(index), seen = this.seen[index]!, address = this.address + BigInt(share.byteOffset - this.copy.byteOffset);
        if (this.begun)
            this.changes.push(...findDifferences(share, data).map(([from, to]) => withJSON({kind: "bytes" as const, node: this.conn.node,
                address: address + BigInt(from), length: BigInt(to - from), before: Buffer.from(share.subarray(from, to)),
                after: Buffer.from(data.subarray(from, to)), writes: seen ? version - seen : 0n})));
        else
            share.set(data);
        this.seen[index] = version;
    }
}

interface Place {
    readonly conn: Connection;
    pages: number;
}

/** The watches of a grid that are in use. They share connections of their own, which other calls need not wait for. */
export class Watches {
    private readonly open = new Set<Watch>();
    private readonly places: Place[] = [];
    private closed = false;

    constructor(private readonly context: Context) {}

    /** Room for so many pages. Whoever has it gives it back by its `pages`. */
    place(node: number, pages: number): Place {
        let place = this.places.find(({conn, pages: taken}) => conn.node === node && taken + pages <= CONN_PAGES);
        if (!place)
            this.places.push(place = {conn: new Connection(this.context, node), pages: 0});
        place.pages += pages;
        return place;
    }

    add(watch: Watch): void {
        this.open.add(watch);
        if (this.closed)
            watch.cancel(GRID_CLOSED);
    }

    remove(watch: Watch): void {
        this.open.delete(watch);
    }

    /** With the grid. */
    async close(): Promise<void> {
        this.closed = true;
        for (const watch of this.open)
            watch.cancel(GRID_CLOSED);
        await Promise.all(this.places.map(({conn}) => conn.close()));
    }
}

const GRID_CLOSED: Why = {status: "CANCELLED", text: "the grid was closed, and the watch with it"};

interface Waiter {
    resolve(result: IteratorResult<Change, undefined>): void;
    reject(why: Why): void;
}

/** A range that is being watched: see {@link Grid.watch}. */
export class Watch implements AsyncIterableIterator<Change>, Abortable {
    private readonly copy: Buffer;
    private readonly timeoutMs: number;
    private readonly signal: AbortSignal | undefined;
    private readonly waiters: Waiter[] = [];
    private parts: Part[] = [];
    private places: {readonly place: Place; readonly pages: number}[] = [];
    private turn = 0; // which part is looked at first: one that changes all the time does not hide others
    private state: "new" | "open" | "over" = "new";
    private why: Why | undefined; // it has ended, and nobody was told

    /** @internal Use {@link Grid.watch}. */
    constructor(private readonly context: Context, private readonly watches: Watches, private readonly address: bigint, length: number,
        {timeoutMs = LOST_AFTER, signal}: CallOptions, private readonly region?: Region) {
        checkRange(context, address, length);
        if (length < 1 || length > BYTES_MAX)
            throw new McompError({status: "INVALID_ARGUMENT", text: `cannot watch ${length} bytes: the length must be at least 1 and at most ${BYTES_MAX}`});
        this.timeoutMs = checkTimeout(timeoutMs);
        this.signal = signal;
        this.copy = Buffer.alloc(length);
    }

    /** A copy of the range, as far as it was told; zeros where nothing has come yet. */
    get bytes(): Buffer {
        return Buffer.from(this.copy);
    }

    [Symbol.asyncIterator](): this {
        return this;
    }

    /** The next change. While somebody waits for it the process lives. Errors: McompError, after which the watch is over. */
    async next(): Promise<IteratorResult<Change, undefined>> {
        const found = new Promise<IteratorResult<Change, undefined>>((resolve, reject) => this.waiters.push({resolve, reject}));
        hold();
        try {
            if (this.state === "new")
                this.start();
            this.serve();
            return await found;
        } catch (why) {
            throw new McompError(why as Why); // made here, where its stack still leads to the caller
        } finally {
            letGo();
        }
    }

    /** End it, as `break` in a loop does. */
    return(): Promise<IteratorResult<Change, undefined>> {
        this.close();
        return Promise.resolve({done: true, value: undefined});
    }

    /** End it. Who waits for a change is told that there are no more. */
    close(): void {
        this.cancel(undefined);
    }

    private start(): void {
        const {context, copy, signal} = this;
        this.state = "open";
        for (const {node, address, length, offset} of splitRange(context, this.address, copy.length)) {
            for (let at = 0; at < length;) {
                const from = address + BigInt(at), here = Math.min(length - at, PART_PAGES * PAGE - Number(from % BigInt(PAGE))), pages = pagesOf(from, here);
                const place = this.watches.place(node, pages);
                this.places.push({place, pages});
                this.parts.push(new Part(this, place.conn, from, copy.subarray(offset + at, offset + at + here), this.region));
                at += here;
            }
        }
        if (signal?.aborted)
            this.abort();
        else if (signal)
            listen(signal, this);
        this.watches.add(this);
    }

    abort(): void {
        this.cancel({status: "CANCELLED", text: "the watch was cancelled by its AbortSignal", cause: this.signal!.reason as unknown});
    }

    /** @internal End it for a reason, if there is one. */
    cancel(why: Why | undefined): void {
        if (this.state === "over")
            return;
        this.state = "over";
        this.why = why;
        this.parts.forEach((part) => part.leave());
        this.places.forEach(({place, pages}) => (place.pages -= pages));
        this.parts = this.places = [];
        if (this.signal)
            stopListening(this.signal, this);
        this.watches.remove(this);
        this.serve();
    }

    /** @internal Tell those who wait what there is to tell. */
    serve(): void {
        while (this.waiters.length > 0) {
            const value = this.state === "over" ? undefined : this.look();
            if (!value && this.state !== "over")
                return;
            const {resolve, reject} = this.waiters.shift()!, why = this.why;
            this.why = undefined;
            if (value)
                resolve({done: false, value});
            else if (why)
                reject(why);
            else
                resolve({done: true, value: undefined});
        }
    }

    /** The next thing to tell. undefined: all parts have asked. */
    private look(): Change | undefined {
        const {parts} = this;
        for (let i = 0; i < parts.length; i++) {
            const at = (this.turn + i) % parts.length, part = parts[at]!, change = part.isAsked ? undefined : part.next();
            if (change) {
                this.turn = at;
                return change;
            }
            if (!part.isAsked)
                part.ask(this.timeoutMs);
        }
        this.turn = (this.turn + 1) % parts.length;
        return undefined;
    }
}
