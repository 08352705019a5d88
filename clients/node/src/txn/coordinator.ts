// SPDX-License-Identifier: Apache-2.0
// A transaction as its client drives it: docs/internals/transactions.md, "The client". The client keeps no log: what is decided stands in the records of the
// participants. Pure: no I/O, no timers; times are milliseconds of any clock that goes forward.
import {TransactionResult_Outcome as Says, TransactionResult_Reason as Reason} from "../gen/mcomp_pb.js";

const REPEAT = 200;       // ms: an unanswered message is sent again after this, then after twice …
const REPEAT_LAST = 2000; // … up to this
/** ms: who has not voted by then is asked for its vote no more, but what became of the transaction. */
export const VOTE_TIME = 600;

/** Names of docs/internals/transactions.md. */
export type TxnMessage = "PREPARE" | "EXECUTE" | "RESOLVE" | "COMMIT" | "ABORT";

/** What a node says of a transaction. */
export interface TxnAnswer {
    readonly outcome: Says;
    readonly reason: Reason;
}

/** asked: no vote, or not yet; voted: to commit; gone: nothing more is to be said to it. */
export type PartState = "asked" | "voted" | "committed" | "aborted" | "gone";

export class CoordinatorPart {
    state: PartState = "asked";
    /** Said PREPARED or COMMITTED at least once, and so gave its read data. */
    answered = false;
    /** Of PREPARE or EXECUTE. */
    sends = 0;
    due = 0;
    pause = REPEAT;

    constructor(readonly node: number) {}
}

/** What the user is told; set once. */
export type CoordinatorOutcome = "runs" | "committed" | "aborted" | "unknown";

/** Use: send what next() says until it says nothing, after each event and at nextTime(); look at `outcome` after each event; keep it, and the lanes of
 *  all participants, until `finished`. */
export class Coordinator {
    phase: "voting" | "asking" | "committing" | "aborting" = "voting";
    outcome: CoordinatorOutcome = "runs";
    /** Every participant is through with it. */
    finished = false;
    /** Of an abort: index of the part for which it aborted, and its reason; UNSPECIFIED: its server died meanwhile, or it never heard of it. */
    abortedBy = 0;
    reason = Reason.UNSPECIFIED;

    /** voteEnd: from when RESOLVE takes the place of PREPARE. deadline: when the user will have been told something. */
    constructor(readonly parts: readonly CoordinatorPart[], public voteEnd: number, public deadline: number) {
        this.voteEnd = Math.min(voteEnd, deadline);
    }

    private get decided(): boolean {
        return this.phase === "committing" || this.phase === "aborting";
    }

    private any(state: PartState): boolean {
        return this.parts.some((part) => part.state === state);
    }

    private tell(outcome: CoordinatorOutcome): void {
        if (this.outcome === "runs")
            this.outcome = outcome;
    }

    private enter(phase: Coordinator["phase"]): void {
        this.phase = phase;
        for (const part of this.parts) {
            part.due = 0;
            part.pause = REPEAT;
        }
    }

    private abortFor(index: number, reason: Reason): void {
        if (this.decided)
            return;
        this.abortedBy = index;
        this.reason = reason;
        this.enter("aborting");
        this.tell("aborted");
    }

    /** The votes that are missing will not be waited for. */
    private stopVoting(): void {
        this.parts.forEach((part, i) => {
            if (part.state !== "asked" || part.sends > 0)
                return;
            part.state = "gone"; // never asked, so it never votes
            this.abortFor(i, Reason.UNSPECIFIED);
        });
        if (this.phase === "voting")
            this.enter("asking");
    }

    /** What the states of the parts mean, once one has changed. */
    private judge(): void {
        if (!this.decided) {
            const asked = this.any("asked"), voted = this.any("voted"), gone = this.any("gone");
            if (this.any("committed") || (!asked && !gone)) {
                this.enter("committing");
            } else if (!asked && !voted) { // nobody knows anything of it any more
                this.tell("unknown");
                this.finished = true;
            } else if (gone && this.phase === "voting") {
                this.stopVoting();
            }
        }
        if (!this.decided)
            return;
        this.finished = !this.any("asked") && !this.any("voted");
        if (this.phase === "committing" && this.parts.every((part) => part.answered || part.state === "gone"))
            this.tell("committed");
        else if (this.finished) // one says that it is committed and one that it never will be, which breaks the rules
            this.tell("unknown");
    }

    /** What the part is to be told in this phase, however often it was. */
    private wanted(part: CoordinatorPart): TxnMessage | undefined {
        const asked = part.state === "asked";
        if (this.finished || (!asked && part.state !== "voted"))
            return undefined;
        switch (this.phase) {
            case "voting": return !asked ? undefined : this.parts.length === 1 ? "EXECUTE" : "PREPARE";
            case "asking": return asked || this.any("gone") ? "RESOLVE" : undefined;
            case "committing": return "COMMIT";
            case "aborting": return "ABORT";
        }
    }

    /** What is to be sent now, to the part of this index. */
    next(now: number): {index: number; message: TxnMessage} | undefined {
        for (const [index, part] of this.parts.entries()) {
            const message = this.wanted(part);
            if (!message || now < part.due)
                continue;
            part.due = now + part.pause;
            part.pause = Math.min(2 * part.pause, REPEAT_LAST);
            if (message === "PREPARE" || message === "EXECUTE")
                part.sends++;
            return {index, message};
        }
        return undefined;
    }

    /** PREPARE or EXECUTE was not sent after all, not one byte of it. If it never is, the transaction aborts. */
    onUnsent(index: number): void {
        this.parts[index]!.sends--;
    }

    /** The part can be reached anew, so that what it has not answered is sent again at once. */
    onConnected(index: number): void {
        this.parts[index]!.due = 0;
        this.parts[index]!.pause = REPEAT;
    }

    onAnswer(index: number, to: TxnMessage, answer: TxnAnswer): void {
        const part = this.parts[index]!;
        if (this.finished || (part.state !== "asked" && part.state !== "voted"))
            return;
        switch (answer.outcome) {
            case Says.PREPARED:
                part.state = "voted";
                part.answered = true;
                break;
            case Says.COMMITTED:
                part.state = "committed";
                part.answered = true;
                break;
            case Says.ABORTED:
                part.state = "aborted";
                this.abortFor(index, answer.reason);
                break;
            case Says.NO_SESSION: case Says.STALE:
                part.state = "gone";
                // Sent once, and this is the answer: so it was never voted on. Otherwise the other copy may have been, and all of it forgotten since, unless
                // the node says that it was not.
                if (((to === "PREPARE" || to === "EXECUTE") && part.sends === 1) || answer.reason === Reason.TOLD)
                    this.abortFor(index, Reason.UNSPECIFIED);
                break;
            case Says.MISUSE: // as long as it is not decided, as good as no answer
                if (this.decided)
                    part.state = "gone";
                break;
        }
        this.judge();
    }

    /** Time has passed: votes are missed, the user is told. */
    onTime(now: number): void {
        if (this.phase === "voting" && !this.finished && now >= this.voteEnd) {
            this.stopVoting();
            this.judge();
        }
        if (now >= this.deadline)
            this.tell("unknown");
    }

    /** When next() or onTime() has something to do; Infinity: never. */
    nextTime(): number {
        if (this.finished)
            return Infinity;
        let next = this.phase === "voting" ? this.voteEnd : Infinity;
        if (this.outcome === "runs")
            next = Math.min(next, this.deadline);
        for (const part of this.parts) {
            if (this.wanted(part))
                next = Math.min(next, part.due);
        }
        return next;
    }
}
