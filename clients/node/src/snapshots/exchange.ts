// SPDX-License-Identifier: Apache-2.0
// Client for the nodes' snapshot processes. See docs/reference/protocol.md for the messages.
import {create, fromBinary, type MessageInitShape, toBinary} from "@bufbuild/protobuf";
import {BinaryWriter} from "@bufbuild/protobuf/wire";
import {connect, type Socket} from "node:net";
import {setTimeout as pause} from "node:timers/promises";
import type {TLSSocket} from "node:tls";
import {type Endpoint, formatEndpoint, origins} from "../base/config.js";
import {type Context, now} from "../base/context.js";
import {McompError, statusName, type Why} from "../base/errors.js";
import {Call, type CallOptions} from "../conn/call.js";
import {checkReports} from "../conn/identify.js";
import {RequestSchema, type Response, ResponseSchema, Status} from "../gen/snapshot_pb.js";
import {FrameReader, type FrameSink} from "../wire/frame.js";

const RESPONSE_BYTES_MAX = 8 << 20;
const PROBE_TIMEOUT_MS = 1000; // time for each of a node's two processes to report whether it is active
const FAILOVER_WAIT_MS = 4000; // time to wait for a failover to complete
const POLL_MS = 50; // interval between polls during a failover
const FILE_REQUESTS = ["list", "pullFile", "resolveLabel", "deleteLabel"]; // either process can serve these

export type Op = MessageInitShape<typeof RequestSchema>["op"];
type ResultKind = NonNullable<Response["result"]["case"]>;
type Result<K extends ResultKind> = Extract<Response["result"], {case: K}>["value"];

/** The call for one request to a snapshot process. */
class SnapdCall extends Call<Response> {
    /** `onBegin` sends the request. */
    constructor(
        context: Context,
        options: CallOptions,
        defaultMs: number,
        private readonly onBegin: (call: SnapdCall) => void,
    ) {
        super(context, options, defaultMs);
    }

    protected begin(): void {
        this.onBegin(this);
    }

    protected onTime(): void {
        this.cancel({status: "DEADLINE_EXCEEDED", text: `no answer within ${Math.round(this.timeoutMs)} ms`});
    }

    cancel(reason: Why): void {
        if (this.isUnderWay()) this.fail(reason);
    }

    complete(response: Response): void {
        if (this.isUnderWay()) this.succeed(response);
    }
}

/** A connection to a node's snapshot process, with one request in flight at a time. */
export class SnapdConnection implements FrameSink {
    private socket: Socket | undefined;
    private reader = new FrameReader(this);
    private call: SnapdCall | undefined;
    private lastId = 0n;
    private isReady = false;
    private pendingFrame: Uint8Array | undefined; // waiting for the connection to be established
    private endpoint: Endpoint | undefined;
    private isClosed = false;

    /** `options` applies to each request. */
    constructor(
        private readonly context: Context,
        readonly node: number,
        private readonly options: CallOptions,
        private readonly defaultMs: number,
    ) {
        this.endpoint = context.nodes.listed[node]?.config.snapshotAddress;
    }

    /** The node that is at home on the connected process's machine, or else the process's own node. A second process
     *  shares that node's disk, so its files are no further copies. */
    get hostNode(): number {
        const {listed, count} = this.context.nodes;
        const isHome = (node: number) => listed[node]?.config.snapshotAddress?.host === this.endpoint?.host;
        return [this.node, ...Array(count).keys()].find(isHome) ?? this.node;
    }

    /** Closes the connection and cancels the request in flight. */
    close(): void {
        this.isClosed = true;
        this.disconnect();
    }

    private disconnect(): void {
        this.socket?.destroy();
        this.socket = undefined;
        this.isReady = false;
        this.reader = new FrameReader(this);
        this.call?.cancel({status: "CANCELLED", text: "its connection was closed"});
    }

    private wrapError({status, message, cause}: Pick<McompError, "status" | "message" | "cause">): McompError {
        const address = this.endpoint ? ` (${formatEndpoint(this.endpoint)})` : "";
        return new McompError({
            status,
            cause,
            node: this.node,
            text: `snapshot process of node ${this.node}${address}: ${message}`,
        });
    }

    /** Sends a request and returns the response, whatever its status. Errors: McompError. */
    async send(op: Op, options: CallOptions = {}): Promise<Response> {
        const {snapshotAddress: first, secondSnapshotAddress: second} =
            this.context.nodes.listed[this.node]?.config ?? {};
        if (!this.socket && first && second)
            await this.connectToActive([first, second], FILE_REQUESTS.includes(op?.case ?? "") ? 0 : FAILOVER_WAIT_MS);
        return this.sendToEndpoint(op, options);
    }

    /** Connects to the node's active snapshot process, the one on the primary's machine. If neither is active within
     *  `waitMs`, sets `endpoint` to a reachable one without connecting. Errors: McompError CANCELLED. */
    private async connectToActive(endpoints: readonly [Endpoint, Endpoint], waitMs: number): Promise<void> {
        const limit = this.options.timeoutMs ?? this.defaultMs,
            end = now() + Math.min(waitMs, limit);
        for (;;) {
            const reachable: Endpoint[] = [];
            for (const endpoint of endpoints) {
                this.endpoint = endpoint;
                try {
                    const {status} = await this.sendToEndpoint(
                        {case: "roundQuery", value: {}},
                        {timeoutMs: Math.min(PROBE_TIMEOUT_MS, limit)},
                    );
                    if (status === Status.OK || status === Status.PERMISSION_DENIED) return; // a user who may only fetch files can use either process
                    reachable.push(endpoint);
                } catch (error) {
                    if ((error as McompError).status === "CANCELLED") throw error;
                }
                this.disconnect();
            }
            this.endpoint = reachable[0] ?? endpoints[0];
            if (reachable.length === 0 || now() >= end) return;
            await pause(POLL_MS); // a failover may be in progress
        }
    }

    private async sendToEndpoint(op: Op, options: CallOptions): Promise<Response> {
        if (this.isClosed)
            throw this.wrapError({status: "CANCELLED", message: "its connection was closed", cause: undefined});
        const id = ++this.lastId,
            message = toBinary(RequestSchema, create(RequestSchema, {id, grid: this.context.config.grid, op}));
        this.pendingFrame = new BinaryWriter().bytes(message).finish();
        this.call = new SnapdCall(this.context, {...this.options, ...options}, this.defaultMs, () => this.begin());
        try {
            return await this.call.run();
        } catch (error) {
            throw this.wrapError(error as McompError);
        }
    }

    /** Returns the response's result, which must be of this kind. Errors: McompError, including for an error status. */
    checkResult<K extends ResultKind>({status, message, result}: Response, kind: K): Result<K> {
        if (status === Status.OK && result.case === kind) return result.value as Result<K>;
        if (status === Status.OK)
            throw this.wrapError({
                status: "UNIMPLEMENTED",
                message: "unexpected response: both sides must run the same version",
                cause: undefined,
            });
        const name = statusName(status as number);
        throw this.wrapError({status: name, message: message || name, cause: undefined});
    }

    async request<K extends ResultKind>(op: Op, kind: K): Promise<Result<K>> {
        return this.checkResult(await this.send(op), kind);
    }

    // ---- the connection ----

    private begin(isChecked = false): void {
        const {
            node,
            endpoint,
            context: {identity},
        } = this;
        if (!endpoint) {
            this.failConnection({
                status: "FAILED_PRECONDITION",
                text:
                    `it has no snapshot_address in mcomp.cfg: give each node one, as in node ${node} ` +
                    '{ address = "HOST:PORT" snapshot_address = "HOST:PORT" }',
            });
            return;
        }
        if (this.socket) {
            this.flush();
            return;
        }
        const tunnel = origins.get(this.context.config)?.tunnel,
            {call} = this;
        if (tunnel && !isChecked) {
            checkReports({...this.context, connectTimeoutMs: PROBE_TIMEOUT_MS / 2}, tunnel).then(
                () => call!.isUnderWay() && this.begin(true),
                ({status, message}: McompError) => call!.isUnderWay() && this.failConnection({status, text: message}),
            );
            return;
        }
        const options = {...endpoint, noDelay: true, autoSelectFamily: true};
        let socket: Socket;
        try {
            socket = identity ? identity.connect(options) : connect(options);
        } catch (error) {
            this.failConnection({
                status: (error as McompError).status,
                text: (error as McompError).message,
                cause: error,
            });
            return;
        }
        this.socket = socket.unref(); // pending calls keep the process alive
        socket.on(identity ? "secureConnect" : "connect", () => {
            const rejection = identity?.verifyPeer(socket as TLSSocket, node);
            this.isReady = !rejection;
            if (rejection) this.failConnection(rejection);
            else this.flush();
        });
        socket.on("data", (bytes: Buffer) => this.reader.feed(bytes));
        socket.on("end", () =>
            this.failConnection({status: "UNAVAILABLE", text: "the process closed the connection"}, socket),
        );
        socket.on("error", (error: NodeJS.ErrnoException) =>
            this.failConnection(
                identity?.explain(error) ?? {status: "UNAVAILABLE", text: error.code ?? error.message, cause: error},
                socket,
            ),
        );
    }

    private flush(): void {
        if (this.isReady && this.pendingFrame) this.socket!.write(this.pendingFrame);
        if (this.isReady) this.pendingFrame = undefined;
    }

    private failConnection(reason: Why, socket = this.socket): void {
        if (socket !== this.socket) return; // an old socket that is already closed
        this.call?.cancel(reason);
        this.disconnect();
    }

    limit(): number {
        return RESPONSE_BYTES_MAX;
    }

    message(body: Uint8Array): boolean {
        let response: Response;
        try {
            response = fromBinary(ResponseSchema, body);
        } catch {
            this.breakOff();
            return false;
        }
        if (response.id === 0n || response.id === this.lastId)
            // a response with id 0 rejects the whole connection
            this.call?.complete(response);
        return true;
    }

    beginRead(): false {
        this.breakOff();
        return false;
    }

    endRead(): void {}

    breakOff(): void {
        this.failConnection({status: "INTERNAL", text: "another program is listening there: check snapshot_address"});
    }
}
