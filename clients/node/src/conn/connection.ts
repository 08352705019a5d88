// SPDX-License-Identifier: Apache-2.0
// The connection to one node: made when needed, with back-off; what waits is sent, what is answered goes to its owner, what is lost is sorted out.
import {connect, type NetConnectOpts, type OnReadOpts, type Socket} from "node:net";
import type {TLSSocket} from "node:tls";
import {formatEndpoint, toEndpoint} from "../base/config.js";
import {backoff, callAt, now, type Context} from "../base/context.js";
import {type McompError, MEMORY_GONE, nothingWasDone, type Why} from "../base/errors.js";
import {decodeResponse, encodeRequest, FRAME_OVERHEAD, FrameReader, type FrameSink, type Op, peekReadAnswer, toTimeout} from "../wire/frame.js";
import {totalLength} from "../wire/text.js";
import {type HelloResult, type Response, Status} from "../gen/mcomp_pb.js";
import {Numbered} from "../base/lists.js";
import {Outbox} from "./outbox.js";
import {type Frame, MessagePiece, type Piece, Queue, ReadPiece} from "./piece.js";
import type {NodeEndpoints} from "./endpoints.js";
import {FailoverProbe, type MonitoredConnection} from "./failover_probe.js";
import {encodeHello, findRefusal, hasLostMemory, HELLO_ID} from "./hello.js";
import {checkGrid} from "./grid_check.js";
import {findRemedy, recordFailure, recordMismatch, recordSuccess} from "./locator.js";
import {explain, isBusy, isUnwanted} from "./refusals.js";
import {SessionPool} from "./sessions.js";
import {connectUnix, mayUseUnixSocket} from "./unix_socket.js";

const BACKOFF_FIRST = 10;  // ms: a restarted server is there again soon
const BACKOFF_LAST = 1000; // ms: thousands of clients of a dead node must not be a load
const TAKEOVER_LAST = 100, TAKEOVER_ATTEMPTS = 64; // ms, and for how many attempts: as long as the node's other process may be taking over
const SCOUT_ATTEMPT = 500; // ms for the first one of a scout; each has so much more. One that is lost on the way must not cost seconds
const KEEPALIVE = 30000;   // ms: an idle connection is asked for a sign of life after this
const STALLED = 60000;     // ms: the node's machine has not taken a byte for this long: it is gone, or the way to it
const WINDOW_BYTES = 16 << 20; // under way at once, both directions; more waits. One piece is always allowed
const WINDOW_PIECES = 20480; // a node lets 16384 wait for locks, and a release must get past them
const RECEIVE_BYTES = 256 * 1024;
const HANDSHAKE_TIMEOUTS_MAX = 5; // each attempt allows a step of the TLS handshake one more connect timeout, up to this many
const SWITCH_TIMEOUTS = 4; // the other process's head start after a shutdown notice, in connect timeouts
const PROBE_AFTER = 1;     // ms: a connection idle for this long is looked at before something is written that may not be repeated
const CLOSE_TIME = 1000;   // ms: that a node has for what it has been sent, before the connection is cut
const SETTLED = Promise.resolve();

export class Connection implements FrameSink, MonitoredConnection {
    state: "down" | "connecting" | "hello" | "ready" = "down";
    /** Counts connections: what was sent on an older one got no answer. */
    epoch = 0;
    readonly sessions: SessionPool;
    /** What the node has said of itself last. */
    hello: HelloResult | undefined;
    /** Most bytes of one request; the smaller of the configuration's and the node's. */
    private maxMessage: number;
    /** Most bytes of a frame in both directions. Only the node's max_message counts here: stored values may be longer than the configuration's. */
    private maxFrame = FRAME_OVERHEAD;

    private socket: Socket | undefined;
    /** The state of the switch to the node's Unix socket. After "failed", the next connection stays on TCP. */
    private unix: "no" | "switching" | "failed" = "no";
    private outbox: Outbox | undefined;
    private reader = new FrameReader(this);
    /** What was sent last. */
    private latest: Piece | undefined;

    private readonly waiting = new Queue();
    private readonly underWay = new Numbered<Piece>(HELLO_ID);
    private underWayBytes = 0;

    private readonly places: NodeEndpoints;
    private place: number;                    // which of them it leads to, or did last
    private readonly scout: FailoverProbe | undefined;
    private addresses: string[] = []; // of the node's name, still to be tried
    private attempts = 0;             // to connect, since the node was heard last
    private answered = false;         // this connection was of use
    private lastError: Why | undefined;
    private startedAt = 0;            // when the last attempt to connect started
    private retryAt = 0;
    private switchUntil = 0;          // when the head start ends that was set by expectSwitch()
    private refusals = 0;             // "nothing was done, try again later", one after the other
    private refusal: Why | undefined;
    private resumeAt = 0;
    private fault: {readonly why: Why; readonly faulty: boolean} | undefined;
    private farewell = false;         // the node is stopping, and has begun nothing that it has not answered

    private timer: NodeJS.Timeout | undefined;
    private stallTimer: NodeJS.Timeout;
    private movedAt = now();          // the socket has taken all that it was given, or some of it
    touchedAt = 0;
    private probing = false;
    private flushPlanned = false;
    private isCrowded = false;        // several requests were under way when it sent last
    private closed = false;

    /** scouts: it is to find out whether this process serves, and nothing else. */
    constructor(private readonly context: Context, readonly node: number, private readonly scouts?: number) {
        this.places = context.nodes.listed[node]!;
        this.place = scouts ?? this.places.serving;
        this.scout = scouts === undefined ? new FailoverProbe(this) : undefined;
        this.maxMessage = context.config.maxMessage;
        this.sessions = new SessionPool(this);
        this.stallTimer = setTimeout(() => this.onStall(), STALLED).unref();
    }

    /** "node 1 (10.0.0.2:7100)". */
    get title(): string {
        const {isKnown} = this.context, address = formatEndpoint(this.places.config.address);
        return isKnown ? `node ${this.node} (${address})` : address;
    }

    // ---- what waits ----

    append(piece: Piece): void {
        piece.conn = this;
        this.waiting.add(piece);
        this.plan();
    }

    /** Nobody wants the answer of a piece any more. */
    abandon(piece: Piece): void {
        if (piece.state === "waiting") {
            this.waiting.remove(piece);
            this.plan(); // it may have been what the others waited for
        } else if (piece.state === "sent") {
            piece.state = "ghost";
            this.reader.forget(piece.id);
        }
    }

    /** What was sent before waits again, in front of all others; as does what has to be said first. */
    again(pieces: readonly Piece[]): void {
        for (const piece of pieces.toReversed()) {
            piece.conn = this;
            this.waiting.add(piece, true);
        }
        this.plan();
    }

    /** Send soon: what is submitted until then goes in the same batch. The next tick comes after all promises, and so gathers more; a promise costs less. */
    private plan(): void {
        if (this.flushPlanned || this.closed)
            return;
        this.flushPlanned = true;
        if (this.isCrowded)
            process.nextTick(this.flushAsPlanned);
        else
            void SETTLED.then(this.flushAsPlanned);
    }

    private readonly flushAsPlanned = (): void => {
        this.flushPlanned = false;
        this.flush();
    };

    private setTimer(at: number, callback: () => void): void {
        clearTimeout(this.timer);
        const timer: NodeJS.Timeout = callAt(at, () => this.timer === timer && callback()).unref();
        this.timer = timer;
    }

    private stopTimer(): void {
        clearTimeout(this.timer);
        this.timer = undefined;
    }

    // ---- connecting ----

    private start(): void {
        const epoch = this.epoch;
        this.attempts++;
        this.startedAt = now();
        this.state = "connecting";
        if (this.isPair)
            this.scout?.startMonitoring();
        this.setTimer(now() + this.connectTimeoutMs, () => this.onConnectTimeout());
        this.places.resolve(this.place).then((found) => {
            if (this.epoch !== epoch)
                return;
            this.addresses = [...found];
            this.tryAddress();
        }, (error: Error) => {
            if (this.epoch === epoch)
                this.attemptFailed({status: "UNAVAILABLE", text: `cannot look up the name: ${error.message}`, cause: error});
        });
    }

    private tryAddress(): void {
        const {epoch} = this, {port} = this.places.all[this.place]!;
        const options = {host: this.addresses.shift()!, port, noDelay: true, keepAlive: true, keepAliveInitialDelay: KEEPALIVE, onread: this.receiver(epoch)};
        const socket = this.context.identity ? this.connectSecurely(options) : connect(options as NetConnectOpts);
        if (!socket)
            return;
        this.adopt(socket);
        socket.on(this.context.identity ? "secureConnect" : "connect", () => this.epoch === epoch && this.onConnect());
        if (this.context.identity)
            for (const event of ["connect", "secureConnect"])
                socket.prependListener(event, () => this.epoch === epoch && this.extendHandshake());
    }

    /** Restarts the timeout. An abandoned TLS handshake loses its place in the node's backlog. With two processes, a short timeout gains nothing, because the
     *  other process is tried concurrently. */
    private extendHandshake(): void {
        const timeouts = this.isPair ? HANDSHAKE_TIMEOUTS_MAX : Math.min(this.attempts || 1, HANDSHAKE_TIMEOUTS_MAX);
        this.setTimer(now() + timeouts * this.context.connectTimeoutMs, () => this.onConnectTimeout());
    }

    /** Returns the option `onread` for the socket of the given epoch. */
    private receiver(epoch: number): OnReadOpts {
        return {buffer: new Uint8Array(RECEIVE_BYTES), callback: (bytes, buffer) => this.onBytes(epoch, buffer.subarray(0, bytes))};
    }

    /** Makes `socket` the connection's socket, and starts the timeout of its handshake. */
    private adopt(socket: Socket): void {
        const {epoch} = this;
        this.socket = socket.unref(); // calls that are under way keep the process alive
        this.state = "connecting";
        this.setTimer(now() + this.connectTimeoutMs, () => this.onConnectTimeout());
        socket.on("end", () => this.epoch === epoch && this.onLost({status: "UNAVAILABLE", text: "the node closed the connection"}));
        socket.on("error", (error: NodeJS.ErrnoException) => this.epoch === epoch && this.onLost(this.context.identity?.explain(error)
            ?? {status: "UNAVAILABLE", cause: error, text: `${this.state === "connecting" ? "connect" : "connection lost"}: ${error.code ?? error.message}`}));
    }

    /** undefined: there are no certificates any more. */
    private connectSecurely(options: object): TLSSocket | undefined {
        try {
            return this.context.identity!.connect(options).setNoDelay(true).setKeepAlive(true, KEEPALIVE);
        } catch (error) {
            const {status, message} = error as McompError;
            this.refused({status, text: message, cause: error});
            return undefined;
        }
    }

    private onConnect(): void {
        const distrust = this.context.identity?.verifyPeer(this.socket as TLSSocket, this.node);
        if (distrust && recordMismatch(this.context, this.node))
            this.attemptFailed(distrust);
        else if (distrust)
            this.refused(distrust);
        else
            this.sendHello();
    }

    private sendHello(unixKey = 0n): void {
        this.state = "hello";
        this.outbox ??= new Outbox(this.socket!, () => this.onRoom());
        this.outbox.put(encodeHello(this.context, this.node, unixKey));
        this.flush();
    }

    /** Repeats the handshake on the Unix socket that `hello` offers, or completes it on TCP if that socket cannot be reached. */
    private switchToUnix(hello: HelloResult): void {
        const {epoch} = this;
        this.state = "connecting"; // a further response on TCP is an error
        this.stopTimer(); // connecting to a Unix socket never waits
        connectUnix(hello.unixSocket, this.receiver(epoch + 1), (socket) => {
            if (this.epoch !== epoch) { // TCP was closed: if the node has exited, any process may have taken its socket name
                socket?.destroy();
            } else if (socket) {
                this.disconnect();
                this.unix = "switching";
                this.adopt(socket.resume());
                this.sendHello(hello.unixKey);
            } else {
                this.becomeReady(hello);
            }
        });
    }

    /** If the handshake that failed was on the Unix socket, reconnects over TCP and returns true. */
    private fallBackToTcp(): boolean {
        if (this.unix !== "switching")
            return false;
        this.disconnect();
        this.unix = "failed";
        this.plan();
        return true;
    }

    private onConnectTimeout(): void {
        const limit = this.context.identity ? "in time" : `within ${this.connectTimeoutMs} ms`;
        const connected = this.socket && !this.socket.connecting ? "connected, but no TLS handshake" : "no connection";
        this.attemptFailed({status: "UNAVAILABLE", text: `${this.state === "hello" ? "connected, but no response to Hello" : connected} ${limit}`});
    }

    private get connectTimeoutMs(): number {
        return this.scouts === undefined ? this.context.connectTimeoutMs : Math.min(this.context.connectTimeoutMs, SCOUT_ATTEMPT * this.attempts);
    }

    private attemptFailed(why: Why): void {
        if (this.fallBackToTcp())
            return;
        const handshakeMs = this.socket && !this.socket.connecting ? now() - this.startedAt : 0;
        this.places.recordAttempt(this.place, this.state === "hello");
        this.disconnect();
        this.blame(why);
        if (this.addresses.length > 0 && this.waiting.first) {
            this.tryAddress();
            return;
        }
        recordFailure(this.context, this.node);
        this.planRetry();
        this.retryAt += Math.random() * Math.min(handshakeMs, BACKOFF_LAST); // a slow handshake is a sign of overload, which the next would add to
        this.plan();
        if (this.isPair)
            this.scout?.startProbing();
    }

    /** Handles a redirect on a TLS connection. Keeps the socket for the next attempt, which then needs no handshake. */
    private repeatHelloLater(why: Why): void {
        this.places.recordAttempt(this.place, true);
        this.planRetry();
        this.setTimer(this.retryAt + Math.random() * Math.min(now() - this.startedAt, BACKOFF_LAST), () => {
            if (!this.waiting.first) {
                this.disconnect();
                return;
            }
            this.attempts++;
            this.startedAt = now();
            this.extendHandshake();
            this.sendHello();
        });
        this.scout?.startProbing();
        this.blame(why);
    }

    private blame(why: Why): void {
        this.lastError = why;
        this.tell(why);
    }

    private tell(why: Why | undefined): void {
        if (this.scouts === undefined)
            this.context.onConnection(this.node, why, this.places.all[this.place]!);
    }

    private planRetry(): void {
        const last = this.places.isPair && this.attempts <= TAKEOVER_ATTEMPTS ? TAKEOVER_LAST : BACKOFF_LAST;
        this.retryAt = this.answered ? 0 : now() + backoff(this.attempts, BACKOFF_FIRST, last);
        if (this.answered)
            this.attempts = 0;
        this.answered = false;
    }

    /** Close the socket and forget what belongs to it. Pieces are left as they are. */
    private disconnect(): void {
        this.stopTimer();
        this.epoch++;
        this.socket?.destroy();
        this.socket = this.outbox = this.latest = this.fault = undefined;
        this.farewell = false;
        this.unix = "no";
        this.reader = new FrameReader(this);
        this.state = "down";
        this.refusals = 0;
        this.resumeAt = 0;
    }

    private takeHello(response: Response): boolean {
        if (Number(response.id) !== HELLO_ID || (response.status === Status.OK && response.result.case !== "hello"))
            return this.breakOff("the first response does not match Hello");
        if (response.status !== Status.OK) {
            const why = explain(response);
            if (!this.context.isKnown && why.owner)
                this.learnPair(why.owner);
            if (isBusy(why.status) && why.owner && this.context.identity && this.context.isKnown && this.isPair)
                this.repeatHelloLater(why);
            else if (isBusy(why.status) || (why.status === "FAILED_PRECONDITION" && recordMismatch(this.context, this.node)))
                this.attemptFailed(why);
            else
                this.refused(why);
            return false;
        }
        const result = response.result.value as HelloResult, wrong = findRefusal(this.context, this.node, result);
        if (wrong || hasLostMemory(this.context, this.node, result)) {
            this.refused({status: "FAILED_PRECONDITION", text: wrong || "it has lost its memory since we first reached it, and all that was written there"});
            return false;
        }
        const {epoch} = this, comparison = checkGrid(this.context, result, this.places.all[this.place]!);
        if (comparison) {
            this.stopTimer(); // the queries have their own timeouts
            void comparison.then((text) => this.epoch === epoch && (text ? this.refused({status: "FAILED_PRECONDITION", text}) : this.acceptHello(result)));
        } else {
            this.acceptHello(result);
        }
        return true;
    }

    private acceptHello(result: HelloResult): void {
        const carriesCalls = this.context.isKnown && this.scouts === undefined;
        if (carriesCalls && this.unix === "no" && mayUseUnixSocket(result, this.socket!))
            this.switchToUnix(result);
        else
            this.becomeReady(result);
    }

    private becomeReady(result: HelloResult): void {
        this.unix = "no";
        this.hello = result;
        recordSuccess(this.context, this.node, result);
        this.context.epochs.set(this.node, result.regionEpoch);
        this.context.nodes.recordGrowth(result.nodeCount);
        this.stopTimer();
        this.state = "ready";
        this.maxMessage = Math.min(Number(result.maxMessage), this.context.config.maxMessage);
        this.maxFrame = Number(result.maxMessage) + FRAME_OVERHEAD;
        this.touchedAt = now();
        this.scout?.stop();
        if (this.scout && this.isPair) {
            this.places.recordAttempt(this.place, true);
            this.places.serving = this.place;
            this.places.resolve(1 - this.place).catch(() => {}); // as long as there is somebody to ask
        }
        this.tell(undefined);
        this.plan();
    }

    /** Of a grid that is not known yet we have found a process that does not serve its node, and says where the one is that does. */
    private learnPair({address, secondAddress}: NonNullable<Why["owner"]>): void {
        const home = toEndpoint(address), second = toEndpoint(secondAddress);
        if (this.places.isPair || !home || !second)
            return;
        this.places.all = [home, second];
        this.place = 0;
    }

    /** The node will not have us: nothing that waits can be done. */
    private refused(why: Why): void {
        if (this.fallBackToTcp())
            return;
        const pieces = this.waiting.all();
        this.disconnect();
        this.blame(why);
        this.planRetry();
        for (const piece of pieces) {
            if (piece.state !== "waiting")
                continue; // withdrawn when the one before it failed
            this.waiting.remove(piece);
            piece.owner.pieceFailed(piece, true, why);
        }
    }

    // ---- sending ----

    private flush(): void {
        this.context.windows.endBurst();
        const time = now();
        if (this.closed || (this.state === "down" && !this.waiting.first))
            return;
        if (this.state === "down") {
            if (time < this.retryAt)
                this.setTimer(this.retryAt, () => this.plan());
            else
                this.start();
            return;
        }
        if (this.state !== "ready" && this.isPair && this.waiting.first)
            this.scout?.startMonitoring(); // the probe stops when no request waits, while a hung handshake continues
        const outbox = this.outbox;
        if (!outbox || this.probe(time))
            return;
        if (this.state === "ready" && time < this.resumeAt)
            this.setTimer(this.resumeAt, () => this.plan());
        for (let piece; outbox.isOpen() && (piece = this.nextPiece(time));) {
            const frame = this.encodeOrRefuse(piece, time);
            if (!frame)
                continue;
            outbox.put(frame.head);
            frame.data?.forEach((content) => outbox.put(content));
            this.latest = piece;
        }
        this.isCrowded = this.underWay.size > 1;
        if (outbox.inFlight === 0)
            this.movedAt = time;
        outbox.flush();
    }

    /** Returns the piece's frame. Fails only this piece if the frame cannot be encoded, or is so long that the node would close the shared connection. */
    private encodeOrRefuse(piece: Piece, time: number): Frame | undefined {
        let text: string;
        try {
            const frame = piece.encode(piece.id, toTimeout(piece.deadline - time)), bytes = frame.head.length + (frame.data ? totalLength(frame.data) : 0);
            if (bytes <= this.maxFrame)
                return frame;
            text = `the request has ${bytes} bytes, and server.max_message is ${this.hello!.maxMessage}: use shorter keys and values, or fewer at a time`;
        } catch (error) { // no caller is on the stack, so it would end the process
            text = `an argument is out of range or has the wrong type: ${(error as Error).message}`;
        }
        this.underWay.remove(piece);
        this.underWayBytes -= piece.bytes;
        piece.state = "idle";
        piece.owner.pieceFailed(piece, true, {status: "INVALID_ARGUMENT", text});
        return undefined;
    }

    /** Whose request was sent in part. */
    private get partly(): Piece | undefined {
        return this.outbox?.isBehind ? this.latest : undefined;
    }

    /** A node may close a connection that is idle, and one that was restarted has closed it. Better to see that now than to send a write there and not know
     *  what became of it: let the event loop look at the socket first. True: wait. */
    private probe(time: number): boolean {
        if (this.probing)
            return true;
        const idle = this.state === "ready" && this.underWay.size === 0 && time > this.touchedAt + PROBE_AFTER;
        if (!idle || !this.waiting.all().some((piece) => !piece.mayRepeat))
            return false;
        this.probing = true;
        setImmediate(() => setImmediate(() => { // the first one may come before the loop asks for events again
            this.probing = false;
            this.touchedAt = now();
            this.plan();
        }));
        return true;
    }

    /** The next piece that may be sent, in the size of one request, counted as under way. */
    private nextPiece(time: number): Piece | undefined {
        const piece = this.state === "ready" && this.underWay.size < WINDOW_PIECES && time >= this.resumeAt ? this.firstWaiting() : undefined;
        if (!piece)
            return undefined;
        const bytes = piece.requestBytes(this.maxMessage);
        if (this.underWay.size > 0 && this.underWayBytes + bytes > WINDOW_BYTES)
            return undefined;
        this.waiting.remove(piece);
        let next = piece;
        if (bytes < piece.bytes) {
            next = piece.cut(bytes);
            next.sentBefore = piece.sentBefore;
            next.conn = this;
            next.deadline = piece.deadline;
            piece.owner.pieceCut?.(next);
            this.waiting.add(piece); // the others have their turn before the rest of it
        }
        this.scout?.startMonitoring();
        next.state = "sent";
        this.underWay.add(next);
        this.underWayBytes += bytes;
        return next;
    }

    /** The first that can be sent: those whose memory was taken away fail. */
    private firstWaiting(): Piece | undefined {
        for (let piece = this.waiting.first; piece; piece = this.waiting.first) {
            if (piece.hasMemory())
                return piece;
            this.waiting.remove(piece);
            piece.owner.pieceFailed(piece, true, MEMORY_GONE);
        }
        return undefined;
    }

    /** The socket has taken something. */
    private onRoom(): void {
        this.movedAt = now();
        if (this.waiting.first)
            this.flush();
    }

    private onStall(): void {
        const left = this.movedAt + STALLED - now();
        this.stallTimer = setTimeout(() => this.onStall(), left > 0 ? left : STALLED).unref();
        if (left > 0)
            return; // setting it again for each request would take longer
        if (this.outbox && this.outbox.inFlight > 0)
            this.onLost({status: "UNAVAILABLE", text: `the node has not accepted a byte for ${STALLED / 1000} s`});
        else
            this.outbox?.trim(); // nothing was sent for as long
    }

    // ---- receiving ----

    /** Returns whether more is to be read. */
    private onBytes(epoch: number, bytes: Uint8Array): boolean {
        if (this.epoch !== epoch)
            return this.closed; // then the stream is read to its end, and nobody looks at it
        this.touchedAt = now();
        this.reader.feed(bytes);
        if (this.fault)
            this.onLost(this.fault.why, this.fault.faulty);
        return true;
    }

    limit(): number {
        return this.state === "ready" ? this.maxFrame : FRAME_OVERHEAD;
    }

    /** The node has sent what makes no sense. Returns false. */
    breakOff(what: string): false {
        this.fault ??= {why: {status: "INTERNAL", text: `invalid response, so the connection was closed: ${what}`}, faulty: true};
        return false;
    }

    /** What an answer belongs to; undefined: nothing, and the connection is broken off. */
    private find(id: number): Piece | undefined {
        const piece = this.state === "ready" ? this.underWay.get(id) : undefined;
        if (piece && this.partly !== piece)
            return piece;
        this.breakOff(`response to unknown request ${id}`);
        return undefined;
    }

    beginRead(id: number, bytes: number): Uint8Array | undefined | false {
        const piece = this.find(id);
        if (!piece)
            return false;
        if (!(piece instanceof ReadPiece) || piece.bytes !== bytes)
            return this.breakOff(`${bytes} bytes of data, which is not what was requested`);
        return piece.state === "ghost" || !piece.hasMemory() ? undefined : piece.data;
    }

    endRead(id: number, isThere: boolean): void {
        this.finish(this.underWay.get(id)!, isThere);
    }

    message(body: Uint8Array): boolean {
        const read = this.state === "ready" ? peekReadAnswer(body, 0, body.length, body.length) : undefined;
        if (read) {
            const place = this.beginRead(read.id, read.dataBytes);
            if (place === false)
                return false;
            place?.set(body.subarray(read.dataAt));
            this.endRead(read.id, place !== undefined);
            return true;
        }
        let response: Response;
        try {
            response = decodeResponse(body);
        } catch (error) {
            return this.breakOff(`a message of ${body.length} bytes is malformed: ${(error as Error).message}`);
        }
        return this.takeResponse(response);
    }

    /** Returns whether more is to be read. */
    private takeResponse(response: Response): boolean {
        if (response.id === 0n && response.status !== Status.OK)
            return this.takeLastWords(response);
        if (this.state === "hello")
            return this.takeHello(response);
        const piece = this.find(Number(response.id)), hasMemory = piece?.hasMemory() ?? false;
        if (!piece)
            return false;
        if (response.status !== Status.OK)
            this.takeFailure(piece, explain(response), this.takeEpoch(response));
        else if (piece.state === "sent" && hasMemory && !piece.take(response))
            return this.breakOff("response does not match its request");
        else
            this.finish(piece, hasMemory);
        return true;
    }

    /** What a node says unasked, before it closes the connection. Returns false. */
    private takeLastWords(response: Response): false {
        const why = explain(response), busy = isBusy(why.status);
        const status = busy ? "UNAVAILABLE" : isUnwanted(why.status) ? why.status : "INTERNAL";
        this.farewell = this.state === "ready" && why.status === "UNAVAILABLE";
        this.fault = {why: {status, text: `the node closed the connection: ${why.text}`}, faulty: !busy};
        return false;
    }

    /** The piece is under way no more. */
    private leave(piece: Piece): void {
        this.underWay.remove(piece);
        this.underWayBytes -= piece.bytes;
        this.answered = true;
        this.attempts = 0;
        if (this.waiting.first)
            this.plan(); // the window is open
    }

    /** It was answered. isTaken: what was read is where it belongs; else that memory was taken away. */
    private finish(piece: Piece, isTaken: boolean): void {
        this.leave(piece);
        if (this.refusals > 0 && this.resumeAt <= now())
            this.refusals = 0;
        if (piece.state === "sent") {
            piece.state = "idle";
            if (isTaken)
                piece.owner.pieceDone(piece);
            else
                piece.owner.pieceFailed(piece, true, MEMORY_GONE);
        }
    }

    /** The request was for a region that may be gone. Then nothing was done. */
    private takeEpoch({status, result}: Response): boolean {
        if (status !== Status.ABORTED || result.case !== "newRegionEpoch")
            return false;
        this.context.epochs.set(this.node, result.value.regionEpoch);
        return true;
    }

    private takeFailure(piece: Piece, why: Why, hasOldEpoch: boolean): void {
        this.leave(piece);
        if (piece.state === "ghost")
            return;
        piece.state = "idle";
        const isFull = why.status === "RESOURCE_EXHAUSTED" && piece.needsSpace;
        if (isBusy(why.status) && !isFull && !this.sessions.isOpening(piece)) { // that a node has no session left need not stop what needs none
            this.again([piece]);
            this.pause(why);
            return;
        }
        piece.owner.pieceFailed(piece, hasOldEpoch || nothingWasDone(why.status), why);
    }

    /** The node said: nothing was done, try again later. */
    private pause(why: Why): void {
        this.refusal = why;
        if (this.refusals > 0 && this.resumeAt > now())
            return;
        this.refusals++;
        this.resumeAt = now() + backoff(this.refusals, BACKOFF_FIRST, BACKOFF_LAST);
        if (why.status === "UNAVAILABLE" && this.isPair)
            this.scout?.startProbing();
    }

    // ---- for the scout ----

    get isPair(): boolean {
        return this.places.isPair;
    }

    get isReady(): boolean {
        return this.state === "ready";
    }

    get hasRequestsInFlight(): boolean {
        return this.underWay.size > 0;
    }

    get hasQueuedRequests(): boolean {
        return this.waiting.first !== undefined;
    }

    get isRefused(): boolean {
        return this.refusals > 0;
    }

    createProbeConnection(): Connection {
        return new Connection(this.context, this.node, this.isPair ? 1 - this.place : this.place);
    }

    /** Any answer is a sign of life. */
    sendPing(): void {
        const nobody = {pieceDone: () => {}, pieceFailed: () => {}, pieceLost: () => true};
        this.again([new MessagePiece(nobody, {case: "status", value: {}}, () => true)]);
    }

    /** The network was away, and is back. The node answers on a new connection at once, and on this one when TCP sends again: what may not be repeated waits
     *  for that. */
    private renew(): void {
        const mayRepeat = (piece: Piece) => piece.state === "ghost" || piece.mayRepeat || (this.context.retryWrites && piece.onlyWrites);
        if (this.underWay.all().every(mayRepeat))
            this.onLost({status: "UNAVAILABLE", text: "the network was interrupted"});
        else
            this.scout!.startMonitoring();
    }

    /** The node's other process serves it, so this one has nothing to say any more, except what it said before that: let the event loop look at the socket. */
    switchOver(): void {
        const {epoch, place} = this;
        setImmediate(() => setImmediate(() => {
            if (this.closed)
                return;
            if (!this.isPair) {
                if (this.epoch === epoch && this.state === "ready" && this.hasRequestsInFlight)
                    this.renew();
                return;
            }
            if (this.epoch === epoch && this.state === "ready")
                this.onLost({status: "UNAVAILABLE", text: "the node's other server has taken over"});
            else if (this.state === "ready")
                return; // it was made again meanwhile
            this.disconnect();
            this.place = 1 - place;
            this.retryAt = 0;
            this.scout!.stop();
            this.plan();
        }));
    }

    /** Handles a shutdown notice over TLS. All clients now reconnect at once, and the other process is about to serve, so a handshake with the old one would
     *  only add to the load. */
    private expectSwitch(): void {
        this.scout!.stop();
        this.place = 1 - this.place;
        this.switchUntil = now() + SWITCH_TIMEOUTS * this.context.connectTimeoutMs;
    }

    get headStartUntil(): number {
        return this.socket && !this.socket.connecting && !this.isReady ? this.switchUntil : 0;
    }

    /** Why it cannot be used. */
    get problem(): Why | undefined {
        return this.lastError;
    }

    // ---- ends ----

    /** faulty: the node is not to be trusted with what it was sent before. */
    private onLost(why: Why, faulty = false): void {
        if (this.state !== "ready") {
            if (isUnwanted(why.status))
                this.refused(why);
            else
                this.attemptFailed(why);
            return;
        }
        const {partly, farewell} = this, {retryWrites} = this.context, lost = this.underWay.all(), again: Piece[] = [];
        for (const piece of lost)
            this.underWay.remove(piece);
        this.underWayBytes = 0;
        this.disconnect();
        this.blame(why);
        this.planRetry();
        if (farewell && this.scout && this.isPair && this.context.identity)
            this.expectSwitch();
        for (const piece of lost) {
            const ghost = piece.state === "ghost", notBegun = farewell || piece === partly; // the node cannot have obeyed half a frame
            piece.state = "idle";
            if (ghost || piece.owner.pieceLost?.(piece, notBegun, why))
                continue;
            piece.sentBefore ||= !notBegun;
            if (notBegun || (!faulty && (piece.mayRepeat || (retryWrites && piece.onlyWrites))))
                again.push(piece);
            else
                piece.owner.pieceFailed(piece, false, why);
        }
        this.again(again);
    }

    /** Why a piece of ours has not been answered within the time. */
    explainWaiting(piece: Piece, timeoutMs: number): Why {
        const within = `within ${Math.round(timeoutMs)} ms`;
        if (piece.state !== "waiting")
            return {status: "DEADLINE_EXCEEDED", text: `no answer ${within}`};
        if (this.state !== "ready") {
            const own = this.lastError?.text ?? "still waiting for an answer", address = (i: number) => formatEndpoint(this.places.all[i]!);
            const last = this.isPair ? `${address(this.place)}: ${own}; ${address(1 - this.place)}: ${this.scout!.problem}` : own;
            const text = `cannot be reached ${within}; attempts: ${this.attempts}, last error: ${last}${findRemedy(this.context, this.node)}`;
            return {status: "UNAVAILABLE", text, cause: this.lastError?.cause};
        }
        if (this.refusals > 0 && this.refusal)
            return {status: this.refusal.status, text: `${this.refusal.text} (retried for ${Math.round(timeoutMs)} ms)`};
        return {status: "DEADLINE_EXCEEDED", text: `accepted no requests for ${Math.round(timeoutMs)} ms`};
    }

    /** Send what was handed over and these last words, and close. Nothing of it is waited for any more. */
    async close(last?: readonly Op[]): Promise<void> {
        const {socket, outbox, state} = this;
        this.closed = true;
        this.scout?.stop();
        clearTimeout(this.stallTimer);
        if (!socket || !outbox || state !== "ready" || outbox.isBehind) {
            this.disconnect();
            return;
        }
        this.stopTimer();
        this.epoch++;
        for (const op of outbox.isOpen() ? last ?? this.sessions.closing() : [])
            outbox.put(encodeRequest(HELLO_ID, 0, op)); // nobody waits for the answer
        outbox.flush();
        await new Promise<void>((resolve) => {
            const force = setTimeout(() => socket.destroy(), CLOSE_TIME);
            socket.on("close", () => {
                clearTimeout(force);
                resolve();
            });
            socket.end();
        });
    }
}
