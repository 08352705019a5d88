// SPDX-License-Identifier: Apache-2.0
// The fast path of a transaction on one node: the node executes it at once, and says so. Whatever else happens is for an attempt, which goes on with the
// message as if it had sent it.
import {now} from "../base/context.js";
import type {Why} from "../base/errors.js";
import type {Connection} from "../conn/connection.js";
import type {Piece} from "../conn/piece.js";
import type {Lane} from "../conn/sessions.js";
import {type TransactionResult, TransactionResult_Outcome as Says} from "../gen/mcomp_pb.js";
import type {Op} from "../wire/frame.js";
import {type Attempt, type AttemptUser, executeEnd, TxnPiece, type TxnOwner} from "./attempt.js";

export interface FastPathUser extends AttemptUser {
    /** The transaction is committed. The fast path is over. */
    executed(): void;
    /** Make an attempt that goes on with this message. The fast path is over. */
    goOn(lane: Lane, piece: TxnPiece): Attempt;
}

export class FastPath implements TxnOwner {
    /** When the node is asked what became of it: onTime() is to be called then. */
    readonly end: number;
    private readonly piece: TxnPiece;

    constructor(private readonly user: FastPathUser, private readonly conn: Connection, private readonly lane: Lane) {
        this.end = executeEnd(now(), user.deadline);
        this.piece = new TxnPiece(this, 0, "EXECUTE", user.plan.shares[0]!.bytes);
        this.piece.deadline = this.end;
        conn.append(this.piece);
    }

    request(): Op {
        const {plan, waitMs} = this.user, id = this.lane.id();
        plan.onSend?.(id);
        return {case: plan.request, value: {id, items: plan.message(plan.shares[0]!), waitMs}};
    }

    epoch(): bigint {
        return this.user.epochs?.of(this.conn.node) ?? 0n;
    }

    goOn(): Attempt {
        return this.user.goOn(this.lane, this.piece);
    }

    takeResult(piece: TxnPiece, result: TransactionResult): boolean {
        const {plan} = this.user, done = result.outcome === Says.COMMITTED && plan.takeData(plan.shares[0]!, result);
        return done || this.goOn().takeResult(piece, result);
    }

    pieceDone(): void {
        this.lane.session.touch();
        this.conn.sessions.give(this.lane, true);
        this.user.executed();
    }

    pieceFailed(piece: Piece, notDone: boolean, why: Why): void {
        this.goOn().pieceFailed(piece, notDone, why);
    }

    pieceLost(piece: Piece, partly: boolean, why: Why): boolean {
        return this.goOn().pieceLost(piece, partly, why);
    }

    onTime(): void {
        this.goOn().onTime();
    }
}
