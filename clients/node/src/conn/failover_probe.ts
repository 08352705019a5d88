// SPDX-License-Identifier: Apache-2.0
// Detects a connection that is dead although its socket reports no error. Either the network was down and TCP is still
// backing off, or the node is replicated and has failed over to its other process.
import {callAt, now} from "../base/context.js";
import type {Why} from "../base/errors.js";
import type {Connection} from "./connection.js";
import {MessagePiece, type PieceOwner} from "./piece.js";

// time without a response before the node is pinged; after the same time again, its other process is probed
const IDLE_MS = 400;
const IDLE_SINGLE_MS = 1000; // like IDLE_MS for a node with one process, which is probed on a new connection
const HEAD_START_MS = 100; // when connecting, how long the last known primary is tried alone
const POLL_MS = 100; // interval between checks whether probing can stop

/** The probe's view of the connection that it monitors. */
export interface MonitoredConnection {
    /** True if the node has two processes. */
    readonly isPair: boolean;
    /** True once the Hello handshake has succeeded. */
    readonly isReady: boolean;
    /** True if a request is in flight. */
    readonly hasRequestsInFlight: boolean;
    /** True if a request is waiting to be sent. */
    readonly hasQueuedRequests: boolean;
    /** True if the node rejected the last request with an error that may be temporary. */
    readonly isRefused: boolean;
    /** When data was last received, on the now() clock. */
    readonly touchedAt: number;
    /** The time before which the handshake in progress needs no probe, on the now() clock. */
    readonly headStartUntil: number;
    sendPing(): void;
    /** Reconnects, because the other process is now the primary, or because the only process responds on a new
     *  connection. */
    switchOver(): void;
    /** Creates the connection used for probing. It has no probe of its own. */
    createProbeConnection(): Connection;
}

/** Monitors a connection while a response is outstanding. If none arrives, or only rejections, it polls the node's
 *  other process until one of the two serves requests. At most one is the primary, so responses still outstanding from
 *  the other can be dropped. A node with only one process is probed on a new connection. */
export class FailoverProbe implements PieceOwner {
    private state: "inactive" | "monitoring" | "pinged" | "probing" = "inactive";
    private since = 0; // when the current state was entered
    private timer: NodeJS.Timeout | undefined;
    private probeConn: Connection | undefined;
    private readonly request = new MessagePiece(
        this,
        {case: "status", value: {}},
        (result) => result.case === "nodeStatus",
    );
    /** The error from the last failed probe. */
    private lastError: Why | undefined;

    constructor(private readonly main: MonitoredConnection) {}

    private enterState(state: FailoverProbe["state"], at: number): void {
        this.state = state;
        this.since = now();
        clearTimeout(this.timer);
        const timer: NodeJS.Timeout = callAt(at, () => this.timer === timer && this.onTimer()).unref();
        this.timer = timer;
    }

    private get idleMs(): number {
        return this.main.isPair ? IDLE_MS : IDLE_SINGLE_MS;
    }

    /** Starts monitoring. Call it when a response becomes outstanding. */
    startMonitoring(): void {
        if (this.state === "inactive")
            this.enterState("monitoring", now() + (this.main.isReady ? this.idleMs : HEAD_START_MS));
    }

    /** Starts probing. Call it when the node is unreachable or rejects requests. */
    startProbing(): void {
        if (this.state === "probing") return;
        this.enterState("probing", now() + POLL_MS);
        this.probeConn = this.main.createProbeConnection();
        this.probeConn.append(this.request);
    }

    /** Stops monitoring and probing, and closes the probe connection. */
    stop(): void {
        clearTimeout(this.timer);
        this.timer = undefined;
        this.state = "inactive";
        this.probeConn?.abandon(this.request);
        this.request.state = "idle";
        void this.probeConn?.close([]);
        this.probeConn = undefined;
    }

    private onTimer(): void {
        const {main} = this;
        if (this.state === "probing") this.continueProbing();
        else if (now() < main.headStartUntil) this.enterState("monitoring", main.headStartUntil);
        else if (!main.isReady && main.hasQueuedRequests && main.isPair) this.startProbing();
        else if (!main.hasRequestsInFlight) this.stop();
        else this.continueMonitoring();
    }

    private continueMonitoring(): void {
        const hasReceived = this.main.touchedAt > this.since,
            lastActivity = hasReceived ? this.main.touchedAt : this.since;
        if (now() < lastActivity + this.idleMs || (this.state === "pinged" && hasReceived)) {
            this.enterState("monitoring", lastActivity + this.idleMs);
            this.since = lastActivity;
        } else if (this.state === "monitoring") {
            this.main.sendPing();
            this.enterState("pinged", now() + this.idleMs);
        } else {
            this.startProbing();
        }
    }

    private continueProbing(): void {
        const {main, since} = this,
            isHealthy = main.isReady && !main.isRefused && main.touchedAt > since;
        if (isHealthy || !(main.hasQueuedRequests || (main.isReady && main.hasRequestsInFlight))) {
            this.stop();
            if (main.hasRequestsInFlight) this.startMonitoring();
            return;
        }
        if (this.request.state === "idle") this.probeConn!.append(this.request);
        this.enterState("probing", now() + POLL_MS);
        this.since = since;
    }

    pieceDone(): void {
        this.lastError = undefined;
        this.stop();
        this.main.switchOver();
    }

    pieceFailed(_piece: unknown, _notDone: boolean, reason: Why): void {
        this.lastError = reason; // the next poll retries
    }

    /** Describes why the other process could not be used, for error messages. */
    get problem(): string {
        return (this.lastError ?? this.probeConn?.problem)?.text ?? "still waiting for an answer";
    }
}
