// SPDX-License-Identifier: Apache-2.0
// Sessions and lanes: a client's room for transactions at a node. A session has 16 lanes, each of which holds one transaction at a time; more sessions are
// opened as more transactions are under way. docs/internals/transactions.md has the rules.
import {randomBytes} from "node:crypto";
import type {Connection} from "./connection.js";
import {backoff, callAt, now} from "../base/context.js";
import type {Why} from "../base/errors.js";
import type {Op} from "../wire/frame.js";
import type {Response} from "../gen/mcomp_pb.js";
import {MessagePiece, type Piece, type PieceOwner} from "./piece.js";

const LANES = 16;
const SESSIONS_MAX = 32; // at a node, which has room for 126 or more of all clients; who needs more lanes waits for his turn
const CLIENT_BYTES = 16;
const IDLE = 30000; // ms: the node may give a session back that was not used for so long
const LOST = 2000;  // ms: the same, when its connection broke
const RETRY_FIRST = 10, RETRY_LAST = 1000; // ms: pauses after a session could not be opened

/** Who waits for a lane. */
export interface LaneWaiter {
    /** There is one. He is on the list no more. */
    laneIsFree(): void;
    /** The node will never open a session for us. He is on the list no more. */
    noSession(why: Why, node: number): void;
}

export class Lane {
    sequence = 0n;
    /** Its transaction may wait at the node. */
    isParked = false;

    constructor(readonly session: Session, readonly number: number) {}

    /** Name of its transaction. */
    id() {
        return {session: this.session.number, lane: this.number, generation: this.session.generation, sequence: this.sequence};
    }
}

export class Session implements PieceOwner {
    state: "opening" | "open" | "dead" = "opening";
    number = 0;
    generation = 0n;
    /** Lanes that hold a transaction. */
    busy = 0;
    free: Lane[] = [];
    /** Asks for the session. */
    piece: MessagePiece | undefined;
    private readonly client = randomBytes(CLIENT_BYTES);
    private contactAt = 0;
    private epoch = 0;

    constructor(private readonly pool: SessionPool, private readonly conn: Connection) {}

    /** Ask for it, under its name. */
    ask(): void {
        this.state = "opening";
        this.piece = new MessagePiece(this, {case: "openSession", value: {client: this.client}}, (result) => this.take(result));
        this.conn.append(this.piece);
    }

    private take(result: Response["result"]): boolean {
        if (result.case !== "openSession" || result.value.generation === 0n || result.value.lanes < LANES)
            return false;
        const {session, generation} = result.value;
        if (this.generation !== generation || this.number !== session)
            this.free = Array.from({length: LANES}, (_, i) => new Lane(this, i)); // their sequences begin anew
        this.number = session;
        this.generation = generation;
        return true;
    }

    pieceDone(): void {
        this.piece = undefined;
        this.state = "open";
        this.touch();
        this.pool.opened();
    }

    pieceFailed(_piece: Piece, _notDone: boolean, why: Why): void {
        this.pool.failed(this, why);
    }

    /** The node has answered about it. */
    touch(at = now()): void {
        this.contactAt = at;
        this.epoch = this.conn.epoch;
    }

    /** The node may have forgotten it. */
    isDoubtful(time: number): boolean {
        const idle = time - this.contactAt;
        return idle > IDLE || (idle > LOST && (this.epoch !== this.conn.epoch || this.conn.state !== "ready"));
    }
}

/** The sessions at one node. */
export class SessionPool {
    private readonly sessions = new Set<Session>();
    private readonly waiters = new Set<LaneWaiter>(); // who came first is served first
    private parked = 0; // lanes
    private failures = 0;
    private retryAt = 0;
    private refusal: Why | undefined;

    constructor(private readonly conn: Connection) {}

    get node(): number {
        return this.conn.node;
    }

    /** One with a free lane. Doubtful ones that nothing is under way in are asked for anew. */
    private findOpen(time = now()): Session | undefined {
        for (const session of this.sessions) {
            if (session.state !== "open" || session.free.length === 0)
                continue;
            if (!session.isDoubtful(time))
                return session;
            if (session.busy === 0)
                session.ask();
        }
        return undefined;
    }

    /** The request for a session that is being opened. */
    private get opening(): MessagePiece | undefined {
        return [...this.sessions].find((session) => session.state === "opening")?.piece;
    }

    isOpening(piece: Piece): boolean {
        return [...this.sessions].some((session) => session.piece === piece);
    }

    /** There is a free lane. Otherwise a session is opened, if that may be. */
    hasLane(): boolean {
        if (this.findOpen())
            return true;
        const most = SESSIONS_MAX + Math.ceil(this.parked / LANES);
        if (this.sessions.size < most && now() >= this.retryAt && !this.opening) {
            const session = new Session(this, this.conn);
            this.sessions.add(session);
            session.ask();
        }
        return false;
    }

    /** A free lane at its next sequence; undefined: there is none now. */
    find(time = now()): Lane | undefined {
        const session = this.findOpen(time), lane = session?.free.pop();
        if (lane) {
            session!.busy++;
            lane.sequence++;
        }
        return lane;
    }

    /** The same after hasLane(). */
    take(): Lane {
        return this.find()!;
    }

    /** The lane's transaction may wait at the node for long. Until it is given back, it does not count among those that other calls need. */
    park(lane: Lane): void {
        lane.isParked = true;
        this.parked++;
    }

    /** finished: all participants are through with its transaction. */
    give(lane: Lane, finished: boolean): void {
        const {session} = lane;
        session.busy--;
        if (lane.isParked) {
            lane.isParked = false;
            this.parked--;
        }
        if (!finished)
            session.state = "dead";
        if (session.state === "open")
            session.free.push(lane);
        else if (session.busy === 0 && session.state === "dead")
            this.sessions.delete(session);
        this.serve();
    }

    wait(waiter: LaneWaiter): void {
        this.waiters.add(waiter);
    }

    /** He needs no lane any more. If nobody else waits, a request for a session that was not sent is not wanted either. */
    stopWaiting(waiter: LaneWaiter): void {
        this.waiters.delete(waiter);
        for (const session of this.waiters.size > 0 ? [] : this.sessions) {
            if (session.piece?.state !== "waiting")
                continue;
            this.conn.abandon(session.piece);
            this.sessions.delete(session);
        }
    }

    private serve(): void {
        for (const waiter of this.waiters) {
            if (!this.hasLane())
                return;
            this.waiters.delete(waiter);
            waiter.laneIsFree();
        }
    }

    /** Why somebody has waited in vain. */
    explainWaiting(timeoutMs: number): Why {
        const {opening} = this;
        return this.refusal ?? (opening ? this.conn.explainWaiting(opening, timeoutMs)
            : {status: "DEADLINE_EXCEEDED", text: `timed out after ${timeoutMs} ms waiting for a session`});
    }

    opened(): void {
        this.failures = 0;
        this.refusal = undefined;
        this.serve();
    }

    failed(session: Session, why: Why): void {
        this.sessions.delete(session);
        if (why.status === "RESOURCE_EXHAUSTED" || why.status === "UNAVAILABLE") {
            this.refusal = why;
            this.retryAt = now() + backoff(++this.failures, RETRY_FIRST, RETRY_LAST);
            callAt(this.retryAt, () => {
                this.retryAt = 0; // a timer can fire a millisecond early, and no other would follow
                this.serve();
            }).unref();
            return;
        }
        const waiters = [...this.waiters];
        this.waiters.clear();
        for (const waiter of waiters)
            waiter.noSession(why, this.node);
    }

    /** What gives the sessions back in which nothing is under way. */
    closing(): Op[] {
        return [...this.sessions].filter((session) => session.state === "open" && session.busy === 0)
            .map((session) => ({case: "closeSession", value: {session: session.number, generation: session.generation}}));
    }
}
