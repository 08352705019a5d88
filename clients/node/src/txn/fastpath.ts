// SPDX-License-Identifier: Apache-2.0
// Fast path for a single-node transaction that commits at once. On any other outcome, an Attempt takes over the request
// as if it had sent it.
import type {Why} from "../base/errors.js";
import type {Connection} from "../conn/connection.js";
import type {Piece} from "../conn/piece.js";
import type {Lane} from "../conn/sessions.js";
import {type TransactionResult, TransactionResult_Outcome as TxnOutcome} from "../gen/mcomp_pb.js";
import type {Op} from "../wire/frame.js";
import {type Attempt, type AttemptUser, executeEnd, TxnPiece, type TxnOwner} from "./attempt.js";

export interface FastPathUser extends AttemptUser {
    /** Called when the transaction has committed on the fast path. */
    executed(): void;
    /** Leaves the fast path. Returns an Attempt that takes over this request. */
    fallBack(lane: Lane, piece: TxnPiece): Attempt;
}

export class FastPath implements TxnOwner {
    /** The time at which onTime() must be called, to query the node for the transaction's outcome. */
    deadline: number;
    private readonly piece: TxnPiece;

    constructor(
        private readonly user: FastPathUser,
        private readonly conn: Connection,
        private readonly lane: Lane,
        startedAt: number,
    ) {
        this.deadline = executeEnd(startedAt, user.deadline);
        this.piece = new TxnPiece(this, 0, "EXECUTE", user.plan.shares[0]!.bytes);
        this.piece.deadline = this.deadline;
        conn.append(this.piece);
    }

    /** Adapts to the user's deadline, which has been extended. */
    restart(time: number): void {
        this.piece.deadline = this.deadline = executeEnd(time, this.user.deadline);
    }

    request(): Op {
        const {plan, waitMs} = this.user,
            id = this.lane.id();
        plan.onSend?.(id);
        return {case: plan.request, value: {id, items: plan.message(plan.shares[0]!), waitMs}};
    }

    epoch(): bigint {
        return this.user.epochs?.forRequest(this.conn.node) ?? 0n;
    }

    fallBack(): Attempt {
        return this.user.fallBack(this.lane, this.piece);
    }

    takeResult(piece: TxnPiece, result: TransactionResult): boolean {
        const {plan} = this.user,
            done = result.outcome === TxnOutcome.COMMITTED && plan.takeData(plan.shares[0]!, result);
        return done || this.fallBack().takeResult(piece, result);
    }

    pieceDone(): void {
        this.lane.session.touch(this.conn.touchedAt); // saves reading the clock for each response
        this.conn.sessions.give(this.lane, true);
        this.user.executed();
    }

    pieceFailed(piece: Piece, notDone: boolean, reason: Why): void {
        this.fallBack().pieceFailed(piece, notDone, reason);
    }

    pieceLost(piece: Piece, partly: boolean, reason: Why): boolean {
        return this.fallBack().pieceLost(piece, partly, reason);
    }

    onTime(): void {
        this.fallBack().onTime();
    }
}
