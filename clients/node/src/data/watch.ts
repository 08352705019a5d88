// SPDX-License-Identifier: Apache-2.0
// Watches a range for changes. The range is split into parts of at most 1024 pages on one node, each with one request
// in flight. The next request is sent, with the page versions seen so far, only after all changes from the last
// response have been delivered. So nothing queues up, and a lost connection loses no change.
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
const CONN_PAGES = 8192; // maximum number of pages that a node watches per connection
const LOST_AFTER_MS = 3000; // default time without a response before a part is reported lost
const NODE_WAIT_MS = 1000; // after this time the node responds even without changes, as a heartbeat
const GAP_BYTES = 8; // differences separated by up to this many equal bytes are merged
const DIFFERENCES_MAX = 4; // maximum differences reported per page; the last one covers all remaining ones
// errors that may clear without intervention
const TRANSIENT_STATUSES = new Set<StatusName>(["UNAVAILABLE", "DEADLINE_EXCEEDED", "RESOURCE_EXHAUSTED"]);

/** A part of a watched range, on one node. */
interface ChangedRange {
    readonly node: number;
    readonly address: bigint;
    readonly length: bigint;
}

/** An event from {@link Grid.watch}:
 *
 *  * `begin`: the initial contents of a part of the range (up to 4 MiB on one node) have arrived. Its changes are
 *    reported from now on.
 *  * `bytes`: `before` and `after` hold a changed range, which may include runs of up to 8 equal bytes. `writes` counts
 *    the writes to its 4096-byte page since the last poll, or is 0n if unknown. If it exceeds 1, intermediate states
 *    were missed, or some writes went elsewhere in the page.
 *  * `lost`: the part's node is not responding, for the reason in `error`. When it responds again, the net changes are
 *    reported.
 *  * `back`: the node is responding again. */
export type Change = ChangedRange &
    (
        | {readonly kind: "begin" | "back"}
        | {readonly kind: "lost"; readonly error: McompError}
        | {readonly kind: "bytes"; readonly before: Buffer; readonly after: Buffer; readonly writes: bigint}
    );

function countPages(address: bigint, length: number): number {
    const page = BigInt(PAGE);
    return Number((address + BigInt(length) - 1n) / page - address / page) + 1;
}

/** Returns the half-open ranges in which the two arrays differ. */
function findDifferences(before: Uint8Array, after: Uint8Array): [number, number][] {
    const found: [number, number][] = [];
    for (let i = 0; i < after.length; i++) {
        const last = found[found.length - 1];
        if (before[i] === after[i]) continue;
        if (last && (i - last[1] <= GAP_BYTES || found.length === DIFFERENCES_MAX)) last[1] = i + 1;
        else found.push([i, i + 1]);
    }
    return found;
}

class WatchPiece extends Piece {
    readonly mayRepeat = true;
    readonly bytes = 0;

    constructor(private readonly part: WatchPart) {
        super(part);
    }

    encode(id: number, timeoutMs: number): Frame {
        const {address, length, seen, segmentId, region} = this.part,
            waitMs = Math.min(NODE_WAIT_MS, Math.ceil((timeoutMs || Infinity) / 3));
        const value = {address, length: BigInt(length), seen, segmentId, waitMs};
        return {head: encodeRequest(id, timeoutMs, {case: "watch", value}, region?.epochs.forRequest(this.conn!.node))};
    }

    take({result}: Response): boolean {
        return result.case === "watch" && this.part.take(result.value);
    }
}

/** The part of a watched range that one request covers. */
export class WatchPart implements PieceOwner {
    /** The last delivered version of each page, or 0n for none. */
    seen: bigint[];
    segmentId = 0n;
    private piece: WatchPiece | undefined;
    private timer: NodeJS.Timeout | undefined;
    /** Pages that have been received but not compared yet. */
    private pendingPages: Pick<WatchedPage, "index" | "version" | "data">[] = [];
    /** Undelivered changes from the page that was compared last. */
    private readonly changes: (Change & {kind: "bytes"})[] = [];
    private hasStarted = false;
    private failure: Why | undefined; // set while the node is not responding
    private pendingEvent: "begin" | "lost" | "back" | undefined;

    /** `copy` holds the part's contents as delivered so far. */
    constructor(
        private readonly watch: Pick<Watch, "deliver" | "cancel">,
        private readonly conn: Connection,
        readonly address: bigint,
        private readonly copy: Buffer,
        readonly region?: Region,
    ) {
        this.seen = new Array<bigint>(countPages(address, copy.length)).fill(0n);
    }

    get length(): number {
        return this.copy.length;
    }

    get isInFlight(): boolean {
        return this.piece !== undefined;
    }

    // ---- requests ----

    sendRequest(timeoutMs: number): void {
        const piece = (this.piece = new WatchPiece(this)),
            deadline = (piece.deadline = now() + timeoutMs);
        if (!this.region || this.region.isCurrent(this.address, this.length)) this.conn.append(piece);
        else
            this.region.verify(this.address, this.length, {timeoutMs}).then(
                () => this.piece === piece && this.conn.append(piece),
                (error: McompError) =>
                    this.piece === piece &&
                    this.onFailure({status: error.status, text: error.message, node: error.node, cause: error.cause}),
            );
        if (timeoutMs !== Infinity)
            this.timer = callAt(deadline, () => this.piece === piece && this.onTime(piece, timeoutMs)).unref();
    }

    private onTime(piece: WatchPiece, timeoutMs: number): void {
        const reason = this.conn.explainWaiting(piece, timeoutMs);
        this.abandon();
        this.pieceFailed(piece, true, reason);
    }

    /** Abandons the request in flight, if any. */
    abandon(): void {
        if (this.piece) this.conn.abandon(this.piece);
        this.clearRequest();
    }

    private clearRequest(): void {
        clearTimeout(this.timer);
        this.piece = this.timer = undefined;
    }

    /** Accepts a node's response. Returns false if it is malformed. */
    take({pages, segmentId}: WatchResult): boolean {
        if (
            pages.some(
                ({index, version, data}) =>
                    index >= this.seen.length || version === 0n || data.length !== this.pageSlice(index).length,
            )
        )
            return false;
        if (segmentId !== this.segmentId)
            // the segment was replaced, so the old versions are meaningless
            this.seen.fill(0n);
        this.segmentId = segmentId;
        this.pendingPages = pages.map(({index, version, data}) => ({index, version, data: Buffer.from(data)}));
        return true;
    }

    pieceDone(): void {
        this.clearRequest();
        if (this.failure) this.pendingEvent = this.pendingEvent === "lost" ? undefined : "back";
        this.failure = undefined;
        this.watch.deliver();
    }

    pieceFailed(_piece: Piece, _notDone: boolean, reason: Why): void {
        const {node, title} = this.conn;
        if (this.region && reason.status === "ABORTED") {
            // the epoch changed; verify the region again
            this.clearRequest();
            this.watch.deliver();
        } else {
            this.onFailure({...reason, node, text: `${title}: ${reason.text}`});
        }
    }

    private onFailure(reason: Why): void {
        this.clearRequest();
        if (!TRANSIENT_STATUSES.has(reason.status)) {
            this.watch.cancel(reason);
            return;
        }
        if (!this.failure) this.pendingEvent = "lost";
        this.failure ??= reason;
        this.watch.deliver();
    }

    // ---- events ----

    /** Returns the slice of `copy` for this page. */
    private pageSlice(index: number): Buffer {
        const begin = index * PAGE - Number(this.address % BigInt(PAGE));
        return this.copy.subarray(Math.max(0, begin), begin + PAGE);
    }

    /** Returns the next event, or undefined if there is none. */
    next(): Change | undefined {
        const {node} = this.conn,
            range = {node, address: this.address, length: BigInt(this.length)};
        while (!this.pendingEvent) {
            const change = this.changes.shift(),
                page = change ? undefined : this.pendingPages.shift();
            if (change) {
                this.copy.set(change.after, Number(change.address - this.address));
                return change;
            }
            if (page) this.diffPage(page);
            else if (this.hasStarted || this.seen.includes(0n)) return undefined;
            else this.pendingEvent = "begin";
        }
        const kind = this.pendingEvent;
        this.pendingEvent = undefined;
        this.hasStarted ||= kind === "begin";
        return withJSON(kind === "lost" ? {kind, ...range, error: new McompError(this.failure!)} : {kind, ...range});
    }

    /** Compares a received page with the copy, and queues the differences. */
    private diffPage({index, version, data}: Pick<WatchedPage, "index" | "version" | "data">): void {
        const slice = this.pageSlice(index),
            seen = this.seen[index]!,
            address = this.address + BigInt(slice.byteOffset - this.copy.byteOffset);
        if (this.hasStarted)
            this.changes.push(
                ...findDifferences(slice, data).map(([from, to]) =>
                    withJSON({
                        kind: "bytes" as const,
                        node: this.conn.node,
                        address: address + BigInt(from),
                        length: BigInt(to - from),
                        before: Buffer.from(slice.subarray(from, to)),
                        after: Buffer.from(data.subarray(from, to)),
                        writes: seen ? version - seen : 0n,
                    }),
                ),
            );
        else slice.set(data);
        this.seen[index] = version;
    }
}

interface WatchConnection {
    readonly conn: Connection;
    pages: number;
}

/** The active watches of a grid. They share dedicated connections, so that they do not delay other calls. */
export class Watches {
    private readonly active = new Set<Watch>();
    private readonly connections: WatchConnection[] = [];
    private closed = false;

    constructor(private readonly context: Context) {}

    /** Reserves capacity for `pages` pages on a connection to the node. To release it, subtract them from the result's
     *  `pages`. */
    reserve(node: number, pages: number): WatchConnection {
        let shared = this.connections.find(({conn, pages: taken}) => conn.node === node && taken + pages <= CONN_PAGES);
        if (!shared) this.connections.push((shared = {conn: new Connection(this.context, node), pages: 0}));
        shared.pages += pages;
        return shared;
    }

    add(watch: Watch): void {
        this.active.add(watch);
        if (this.closed) watch.cancel(GRID_CLOSED);
    }

    remove(watch: Watch): void {
        this.active.delete(watch);
    }

    /** Cancels all watches and closes their connections. Called when the grid closes. */
    async close(): Promise<void> {
        this.closed = true;
        for (const watch of this.active) watch.cancel(GRID_CLOSED);
        await Promise.all(this.connections.map(({conn}) => conn.close()));
    }
}

const GRID_CLOSED: Why = {status: "CANCELLED", text: "the grid was closed, and the watch with it"};

interface Waiter {
    resolve(result: IteratorResult<Change, undefined>): void;
    reject(reason: Why): void;
}

/** An async iterator over the changes to a range. See {@link Grid.watch}. */
export class Watch implements AsyncIterableIterator<Change>, Abortable {
    private readonly copy: Buffer;
    private readonly timeoutMs: number;
    private readonly signal: AbortSignal | undefined;
    private readonly waiters: Waiter[] = [];
    private parts: WatchPart[] = [];
    private connections: {readonly shared: WatchConnection; readonly pages: number}[] = [];
    private nextPart = 0; // round-robin start, so that a busy part does not starve the others
    private state: "new" | "open" | "closed" = "new";
    private failure: Why | undefined; // the error that closed the watch, until it is delivered

    /** @internal Use {@link Grid.watch}. */
    constructor(
        private readonly context: Context,
        private readonly watches: Watches,
        private readonly address: bigint,
        length: number,
        {timeoutMs = LOST_AFTER_MS, signal}: CallOptions,
        private readonly region?: Region,
    ) {
        checkRange(context, address, length);
        if (length < 1 || length > BYTES_MAX)
            throw new McompError({
                status: "INVALID_ARGUMENT",
                text: `cannot watch ${length} bytes: the length must be at least 1 and at most ${BYTES_MAX}`,
            });
        this.timeoutMs = checkTimeout(timeoutMs);
        this.signal = signal;
        this.copy = Buffer.alloc(length);
    }

    /** A copy of the range with all delivered changes applied. Parts that have not arrived yet are zero. */
    get bytes(): Buffer {
        return Buffer.from(this.copy);
    }

    [Symbol.asyncIterator](): this {
        return this;
    }

    /** Returns the next change. A pending call keeps the process alive. Errors: McompError, after which the watch is
     *  closed. */
    async next(): Promise<IteratorResult<Change, undefined>> {
        const waiter = Promise.withResolvers<IteratorResult<Change, undefined>>();
        this.waiters.push(waiter);
        hold();
        try {
            if (this.state === "new") this.start();
            this.deliver();
            return await waiter.promise;
        } catch (reason) {
            throw new McompError(reason as Why); // created here, so that the stack trace includes the caller
        } finally {
            letGo();
        }
    }

    /** Closes the watch. A `break` in a `for await` loop calls this. */
    return(): Promise<IteratorResult<Change, undefined>> {
        this.close();
        return Promise.resolve({done: true, value: undefined});
    }

    /** Closes the watch. Pending calls to next() complete with `done: true`. */
    close(): void {
        this.cancel(undefined);
    }

    private start(): void {
        const {context, copy, signal} = this;
        this.state = "open";
        for (const {node, address, length, offset} of splitRange(context, this.address, copy.length)) {
            for (let at = 0; at < length;) {
                const from = address + BigInt(at),
                    partLength = Math.min(length - at, PART_PAGES * PAGE - Number(from % BigInt(PAGE)));
                const pages = countPages(from, partLength);
                const shared = this.watches.reserve(node, pages);
                this.connections.push({shared, pages});
                this.parts.push(
                    new WatchPart(
                        this,
                        shared.conn,
                        from,
                        copy.subarray(offset + at, offset + at + partLength),
                        this.region,
                    ),
                );
                at += partLength;
            }
        }
        if (signal?.aborted) this.abort();
        else if (signal) listen(signal, this);
        this.watches.add(this);
    }

    abort(): void {
        this.cancel({
            status: "CANCELLED",
            text: "the watch was cancelled by its AbortSignal",
            cause: this.signal!.reason as unknown,
        });
    }

    /** @internal Closes the watch, with an error if `reason` is set. */
    cancel(reason: Why | undefined): void {
        if (this.state === "closed") return;
        this.state = "closed";
        this.failure = reason;
        this.parts.forEach((part) => part.abandon());
        this.connections.forEach(({shared, pages}) => (shared.pages -= pages));
        this.parts = this.connections = [];
        if (this.signal) stopListening(this.signal, this);
        this.watches.remove(this);
        this.deliver();
    }

    /** @internal Delivers available events to pending calls of next(). */
    deliver(): void {
        while (this.waiters.length > 0) {
            const value = this.state === "closed" ? undefined : this.poll();
            if (!value && this.state !== "closed") return;
            const {resolve, reject} = this.waiters.shift()!,
                reason = this.failure;
            this.failure = undefined;
            if (value) resolve({done: false, value});
            else if (reason) reject(reason);
            else resolve({done: true, value: undefined});
        }
    }

    /** Returns the next event. If there is none, returns undefined, and every part has a request in flight. */
    private poll(): Change | undefined {
        const {parts} = this;
        for (let i = 0; i < parts.length; i++) {
            const at = (this.nextPart + i) % parts.length,
                part = parts[at]!,
                change = part.isInFlight ? undefined : part.next();
            if (change) {
                this.nextPart = at;
                return change;
            }
            if (!part.isInFlight) part.sendRequest(this.timeoutMs);
        }
        this.nextPart = (this.nextPart + 1) % parts.length;
        return undefined;
    }
}
