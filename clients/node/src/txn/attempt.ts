// SPDX-License-Identifier: Apache-2.0
// An attempt of a transaction: what the coordinator says is sent, what is answered is told to it. It goes on without its caller until each node has
// acknowledged the decision. Then its lanes are free.
import type {Connection} from "../conn/connection.js";
import {callAt, type Context, now} from "../base/context.js";
import {Coordinator, CoordinatorPart, type TxnAnswer, type TxnMessage, VOTE_TIME} from "./coordinator.js";
import type {Epochs} from "../base/epochs.js";
import type {Why} from "../base/errors.js";
import {encodeRequest, type Op} from "../wire/frame.js";
import {encodeLongPuts} from "../wire/steps.js";
import {type Execute, type Response, type TransactionResult, TransactionResult_Outcome as Says, TransactionResult_Reason as Reason} from "../gen/mcomp_pb.js";
import type {Listed} from "../base/lists.js";
import {type Frame, Piece, type PieceOwner} from "../conn/piece.js";
import type {Share, Work} from "./plan.js";
import type {Lane} from "../conn/sessions.js";

const VOTE_MARGIN = 200; // ms before the deadline, at most: time to find out what became of an EXECUTE that waits for a lock

/** A participant, beside the coordinator's part of the same index. */
interface Participant {
    readonly share: Share;
    readonly conn: Connection;
    readonly lane: Lane;
    readonly id: ReturnType<Lane["id"]>;
    /** PREPARE or EXECUTE under way. */
    vote: TxnPiece | undefined;
    /** The latest RESOLVE, COMMIT or ABORT under way; there may be older ones. */
    other: TxnPiece | undefined;
}

const NO_ANSWER: TxnAnswer = {outcome: Says.UNSPECIFIED, reason: Reason.UNSPECIFIED};

/** Whose messages they are. */
export interface TxnOwner extends PieceOwner {
    request(piece: TxnPiece): Op;
    /** Request.region_epoch. */
    epoch(piece: TxnPiece): bigint;
    /** False: it does not fit the request. */
    takeResult(piece: TxnPiece, result: TransactionResult): boolean;
}

/** A message to a participant. */
export class TxnPiece extends Piece {
    readonly mayRepeat = true;
    answer = NO_ANSWER;

    constructor(public override owner: TxnOwner, readonly index: number, readonly message: TxnMessage, readonly bytes: number) {
        super(owner);
    }

    encode(id: number, timeoutMs: number): Frame {
        const op = this.owner.request(this), epoch = this.owner.epoch(this);
        const frame = op?.case === "executeSteps" && epoch === 0n ? encodeLongPuts(id, timeoutMs, op.value as Execute) : undefined;
        return frame ?? {head: encodeRequest(id, timeoutMs, op, epoch)};
    }

    take(response: Response): boolean {
        return response.result.case === "transaction" && this.owner.takeResult(this, response.result.value);
    }
}

/** Until when a transaction on one node may wait there for locks: nearly until the end. */
export function executeEnd(start: number, deadline: number): number {
    return deadline === Infinity ? Infinity : deadline - Math.min(VOTE_MARGIN, Math.max(0, deadline - start) / 4);
}

/** What an attempt tells the run that it is made for. */
export interface AttemptUser {
    readonly plan: Work;
    /** That a node may wait until the compares succeed. */
    readonly waitMs: number;
    /** Of the region that it is for. */
    readonly epochs: Epochs | undefined;
    readonly deadline: number;
    /** Milliseconds that the caller gives it. */
    readonly timeoutMs: number;
    /** The last thing that went wrong; refused: a node refused it for good. */
    blame(why: Why, node: number, refused: boolean): void;
    /** It has an outcome: the two part. */
    concluded(attempt: Attempt): void;
}

export class Attempt implements TxnOwner, Listed<Attempt> {
    next: Attempt | undefined; // of the grid's
    previous: Attempt | undefined;
    readonly coordinator: Coordinator;
    private readonly parts: Participant[];
    private readonly pieces = new Set<TxnPiece>();
    private timer: NodeJS.Timeout | undefined;
    private timerAt = Infinity;
    private late: Work | undefined; // wants the answer though the user has left
    /** Called at its end. */
    onEnd: (() => void) | undefined;

    /** begun: the lane, and its EXECUTE, which is under way. Without it, each node of the plan has a free lane. */
    constructor(private readonly context: Context, private user: AttemptUser | undefined, begun?: {readonly lane: Lane; readonly piece: TxnPiece}) {
        const {plan, deadline} = user!;
        this.parts = plan.shares.map((share) => {
            const conn = context.conn(share.node), lane = begun?.lane ?? conn.sessions.take();
            return {share, conn, lane, id: lane.id(), vote: begun?.piece, other: undefined};
        });
        const start = now(), voteEnd = begun?.piece.deadline ?? (this.parts.length === 1 ? executeEnd(start, deadline) : start + VOTE_TIME);
        this.coordinator = new Coordinator(this.parts.map((part) => new CoordinatorPart(part.share.node)), voteEnd, deadline);
        context.attempts.add(this);
        if (begun) {
            this.coordinator.next(start); // as if it had sent it
            this.pieces.add(begun.piece);
            begun.piece.owner = this;
        }
    }

    /** Extends the timeout by this many milliseconds, because its user's deadline has been extended. */
    postpone(ms: number): void {
        this.coordinator.voteEnd += ms;
        this.coordinator.deadline += ms;
        for (const piece of this.pieces)
            piece.deadline += ms;
    }

    /** Node of the part of this index. */
    node(index: number): number {
        return this.parts[index]!.share.node;
    }

    /** It is committed. The node that had forgotten what was read there before it could be asked; undefined: all have told it. */
    findForgetful(): number | undefined {
        const part = this.parts.find(({share}, i) => !this.coordinator.parts[i]!.answered && share.hasAnswer);
        return part?.share.node;
    }

    // ---- sending ----

    request({index, message}: TxnPiece): Op {
        const {id, share} = this.parts[index]!, wantAnswer = (this.user ?? this.late) !== undefined && !this.coordinator.parts[index]!.answered;
        if (message === "EXECUTE")
            this.user!.plan.onSend?.(id);
        switch (message) {
            case "EXECUTE": return {case: this.user!.plan.request, value: {id, items: this.user!.plan.message(share), waitMs: this.user!.waitMs}};
            case "PREPARE": return {case: this.user!.plan.prepare(share), value: {id, items: this.user!.plan.message(share),
                participants: this.parts.map((part) => ({node: part.share.node, id: part.id}))}};
            case "RESOLVE": return {case: "resolve", value: {id, wantAnswer}};
            case "COMMIT": return {case: "decide", value: {id, commit: true, wantAnswer}};
            case "ABORT": return {case: "decide", value: {id, commit: false}};
        }
    }

    epoch({index, message}: TxnPiece): bigint {
        return (message === "EXECUTE" || message === "PREPARE") && this.user?.epochs ? this.user.epochs.forRequest(this.node(index)) : 0n;
    }

    private append(index: number, message: TxnMessage, bytes: number): TxnPiece {
        const piece = new TxnPiece(this, index, message, bytes);
        if (message === "EXECUTE")
            piece.deadline = this.coordinator.voteEnd;
        this.pieces.add(piece);
        this.parts[index]!.conn.append(piece);
        return piece;
    }

    private withdraw(piece: TxnPiece): void {
        this.pieces.delete(piece);
        this.parts[piece.index]!.conn.abandon(piece);
    }

    /** A vote that waits to be sent is not asked for after all. */
    private withdrawVote(index: number): void {
        const part = this.parts[index]!, vote = part.vote;
        if (vote?.state !== "waiting")
            return;
        this.user?.blame(part.conn.explainWaiting(vote, this.user.timeoutMs), part.share.node, false);
        this.withdraw(vote);
        part.vote = undefined;
        this.coordinator.onUnsent(index);
    }

    private sendVote(index: number, message: TxnMessage): void {
        const part = this.parts[index]!;
        if (!this.user || part.vote) // without the user there are no items to send any more
            this.coordinator.onUnsent(index);
        else
            part.vote = this.append(index, message, part.share.bytes);
    }

    private sendOther(index: number, message: TxnMessage): void {
        const part = this.parts[index]!;
        this.withdrawVote(index);
        if (message === "ABORT" && this.coordinator.parts[index]!.sends === 0) { // it has not heard of it, and never will
            this.coordinator.onAnswer(index, "ABORT", {outcome: Says.ABORTED, reason: Reason.TOLD});
            return;
        }
        if (part.other?.state === "waiting") {
            if (part.other.message === message)
                return; // it is about to be sent
            this.withdraw(part.other);
        }
        part.other = this.append(index, message, 0); // one that was sent long ago stays under way: its answer is as good
    }

    /** Send what is to be sent, tell what is to be told. To be called once after the constructor, unless it goes on with something begun. */
    pump(): void {
        for (let next = this.coordinator.next(now()); next; next = this.coordinator.next(now())) {
            if (next.message === "PREPARE" || next.message === "EXECUTE")
                this.sendVote(next.index, next.message);
            else
                this.sendOther(next.index, next.message);
        }
        const user = this.coordinator.outcome === "runs" ? undefined : this.user;
        if (user)
            this.detach();
        if (this.coordinator.finished)
            this.end(true);
        else
            this.setTimer();
        user?.concluded(this);
    }

    /** Keeps a timer that fires early enough, because setting one is slow. */
    private setTimer(): void {
        const at = this.coordinator.nextTime();
        if (at >= this.timerAt)
            return;
        clearTimeout(this.timer);
        this.timerAt = at;
        this.timer = callAt(at, () => this.onTime()).unref(); // who does not wait for us need not live for us
    }

    onTime(): void {
        this.timerAt = Infinity;
        if (!this.context.attempts.has(this))
            return;
        this.context.windows.exemptBlockedTime();
        if (this.coordinator.phase === "voting" && now() >= this.coordinator.voteEnd)
            this.parts.forEach((_, i) => this.withdrawVote(i)); // what was never sent makes the outcome certain
        this.coordinator.onTime(now());
        this.pump();
    }

    // ---- answers ----

    takeResult(piece: TxnPiece, result: TransactionResult): boolean {
        const {outcome, reason} = result, {lane, share} = this.parts[piece.index]!, plan = this.user?.plan ?? this.late;
        if (outcome < Says.COMMITTED || outcome > Says.MISUSE)
            return false;
        piece.answer = {outcome, reason};
        lane.session.touch();
        if (!plan || this.coordinator.parts[piece.index]!.answered)
            return true;
        if (outcome === Says.ABORTED)
            return reason !== Reason.COMPARE || plan.takeFailed(share, result);
        return (outcome !== Says.COMMITTED && outcome !== Says.PREPARED) || plan.takeData(share, result);
    }

    private drop(piece: TxnPiece): void {
        const part = this.parts[piece.index]!;
        this.pieces.delete(piece);
        if (part.vote === piece)
            part.vote = undefined;
        if (part.other === piece)
            part.other = undefined;
    }

    pieceDone(done: Piece): void {
        const piece = done as TxnPiece;
        this.drop(piece);
        if (piece.answer.outcome === Says.NO_SESSION)
            this.parts[piece.index]!.lane.session.state = "dead";
        this.coordinator.onAnswer(piece.index, piece.message, piece.answer);
        this.pump();
    }

    pieceFailed(failed: Piece, notDone: boolean, why: Why): void {
        const piece = failed as TxnPiece, vote = piece.message === "PREPARE" || piece.message === "EXECUTE";
        // The node has done nothing: the dictionary is elsewhere, or the bytes may belong to another region.
        const moved = vote && (why.status === "ABORTED" || (why.status === "NOT_FOUND" && this.user?.plan.request === "executeSteps"));
        const part = this.coordinator.parts[piece.index]!, refused = vote && (notDone || moved) && part.sends === 1;
        this.user?.blame(why, part.node, refused);
        this.drop(piece);
        if (refused) // it was asked once, and has not voted
            this.coordinator.onAnswer(piece.index, piece.message, {outcome: Says.ABORTED, reason: Reason.TOLD});
        if (moved && !refused) { // an earlier one may have been executed: ask what became of it
            this.coordinator.voteEnd = 0;
            this.coordinator.onTime(now());
        }
        this.pump();
    }

    pieceLost(lost: Piece, partly: boolean, why: Why): boolean {
        const piece = lost as TxnPiece, vote = this.parts[piece.index]!.vote === piece;
        this.user?.blame(why, this.node(piece.index), false);
        this.drop(piece);
        if (vote && partly)
            this.coordinator.onUnsent(piece.index);
        this.coordinator.onConnected(piece.index);
        this.pump();
        return true;
    }

    // ---- ends ----

    /** The user is answered: go on without his memory. */
    private detach(): void {
        const user = this.user!;
        if (this.coordinator.outcome === "unknown") {
            const open = this.parts.find((part, i) => this.coordinator.parts[i]!.state === "asked" && (part.other ?? part.vote));
            if (open)
                user.blame(open.conn.explainWaiting((open.other ?? open.vote)!, user.timeoutMs), open.share.node, false);
        }
        if (this.coordinator.outcome === "unknown" && user.plan.onLate)
            this.late = user.plan;
        this.user = undefined;
        this.parts.forEach((part, i) => {
            this.withdrawVote(i);
            if (part.vote)
                this.withdraw(part.vote);
        });
    }

    /** The user does not wait any more. True: not a byte of any vote was sent. */
    leave(): boolean {
        const unsent = this.parts.every((part, i) => this.coordinator.parts[i]!.sends === (part.vote?.state === "waiting" ? 1 : 0));
        this.coordinator.outcome = "unknown";
        this.detach();
        if (this.coordinator.phase === "voting") {
            this.coordinator.voteEnd = 0;
            setImmediate(() => this.onTime());
        }
        return unsent;
    }

    /** Nobody will ask any more: the nodes finish it among themselves. */
    abandon(): void {
        this.end(false);
    }

    private end(finished: boolean): void {
        if (!this.context.attempts.has(this))
            return;
        this.context.attempts.remove(this);
        clearTimeout(this.timer);
        for (const piece of this.pieces)
            this.withdraw(piece);
        for (const part of this.parts)
            part.conn.sessions.give(part.lane, finished);
        if (finished && this.coordinator.parts.every((part) => part.state === "committed"))
            this.late?.onLate!();
        this.onEnd?.();
    }
}
