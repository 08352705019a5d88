// SPDX-License-Identifier: Apache-2.0
// Finding out that a connection is of no use any more though nothing says so: the network was away, and TCP sends again only after a pause; or the node has two
// server processes, since its bytes have two copies, and the other one serves now.
import {callAt, now} from "../base/context.js";
import type {Why} from "../base/errors.js";
import type {Connection} from "./connection.js";
import {MessagePiece, type PieceOwner} from "./piece.js";

const SILENT = 400;     // ms without an answer: then the node is asked for a sign of life; after as long again, the other process whether it serves
const SILENT_ALONE = 1000; // the same where there is one process, which is then asked on another connection
const HEAD_START = 100; // ms of the process that served last, when a connection is made
const LOOK = 100;       // ms between two looks whether the search is over

/** The connection that it watches over. */
export interface Watched {
    /** The node has two processes. */
    readonly isPair: boolean;
    /** Hello was answered OK. */
    readonly isReady: boolean;
    /** Something was sent and not answered. */
    readonly isAwaited: boolean;
    /** Something waits to be sent. */
    readonly isWanted: boolean;
    /** The node has refused what it was asked last, and may not for long. */
    readonly isRefused: boolean;
    /** When something came last, on the clock of now(). */
    readonly touchedAt: number;
    askForSign(): void;
    /** The other process serves; or the only one answers on another connection. */
    move(): void;
    /** Such a connection, without a scout. */
    partner(): Connection;
}

/** It looks at a connection as long as an answer is awaited there. When none comes, or none but refusals, it asks the other process, until that one serves or
 *  the first one does again. Of the two at most one serves, so what the other has not said by then does not matter any more. If there is only one process, it
 *  is asked itself, on another connection. */
export class Scout implements PieceOwner {
    private step: "calm" | "listening" | "asked" | "searching" = "calm";
    private since = 0; // of the step
    private timer: NodeJS.Timeout | undefined;
    private asking: Connection | undefined;
    private readonly question = new MessagePiece(this, {case: "status", value: {}}, (result) => result.case === "nodeStatus");
    /** Why the other process does not serve. */
    private refusal: Why | undefined;

    constructor(private readonly main: Watched) {}

    private begin(step: Scout["step"], at: number): void {
        this.step = step;
        this.since = now();
        clearTimeout(this.timer);
        const timer: NodeJS.Timeout = callAt(at, () => this.timer === timer && this.look()).unref();
        this.timer = timer;
    }

    private get silent(): number {
        return this.main.isPair ? SILENT : SILENT_ALONE;
    }

    /** An answer is awaited from now on. */
    listen(): void {
        if (this.step === "calm")
            this.begin("listening", now() + (this.main.isReady ? this.silent : HEAD_START));
    }

    /** The node was not reached, or refuses to work. */
    search(): void {
        if (this.step === "searching")
            return;
        this.begin("searching", now() + LOOK);
        this.asking = this.main.partner();
        this.asking.append(this.question);
    }

    /** All is well, or nobody wants to know. */
    relax(): void {
        clearTimeout(this.timer);
        this.timer = undefined;
        this.step = "calm";
        this.asking?.abandon(this.question);
        this.question.state = "idle";
        void this.asking?.close([]);
        this.asking = undefined;
    }

    private look(): void {
        const {main} = this;
        if (this.step === "searching")
            this.searchOn();
        else if (!main.isReady && main.isWanted && main.isPair)
            this.search();
        else if (!main.isAwaited)
            this.relax();
        else
            this.listenOn();
    }

    private listenOn(): void {
        const spoke = this.main.touchedAt > this.since, heard = spoke ? this.main.touchedAt : this.since;
        if (now() < heard + this.silent || (this.step === "asked" && spoke)) {
            this.begin("listening", heard + this.silent);
            this.since = heard;
        } else if (this.step === "listening") {
            this.main.askForSign();
            this.begin("asked", now() + this.silent);
        } else {
            this.search();
        }
    }

    private searchOn(): void {
        const {main, since} = this, works = main.isReady && !main.isRefused && main.touchedAt > since;
        if (works || !(main.isWanted || (main.isReady && main.isAwaited))) {
            this.relax();
            if (main.isAwaited)
                this.listen();
            return;
        }
        if (this.question.state === "idle")
            this.asking!.append(this.question);
        this.begin("searching", now() + LOOK);
        this.since = since;
    }

    pieceDone(): void {
        this.refusal = undefined;
        this.relax();
        this.main.move();
    }

    pieceFailed(_piece: unknown, _notDone: boolean, why: Why): void {
        this.refusal = why; // for a while
    }

    /** Why the other process was of no use. */
    get problem(): string {
        return (this.refusal ?? this.asking?.problem)?.text ?? "still waiting for an answer";
    }
}
