// SPDX-License-Identifier: Apache-2.0
// Talking to the nodes' snapshot processes: docs/protocol.md has the messages.
import {create, fromBinary, type MessageInitShape, toBinary} from "@bufbuild/protobuf";
import {BinaryWriter} from "@bufbuild/protobuf/wire";
import {connect, type Socket} from "node:net";
import {setTimeout as pause} from "node:timers/promises";
import type {TLSSocket} from "node:tls";
import {type Endpoint, formatEndpoint} from "../base/config.js";
import {type Context, now} from "../base/context.js";
import {McompError, statusName, type Why} from "../base/errors.js";
import {Call, type CallOptions} from "../conn/call.js";
import {RequestSchema, type Response, ResponseSchema, Status} from "../gen/snapshot_pb.js";
import {FrameReader, type FrameSink} from "../wire/frame.js";

const ANSWER_BYTES_MAX = 8 << 20;
const EACH = 1000;      // ms for each of a node's two processes to say whether it acts for the node
const CHANGING = 4000;  // ms for a node to have one of its two processes serve it again
const PAUSE = 50;       // ms between two looks at them

type Op = MessageInitShape<typeof RequestSchema>["op"];
type Kind = NonNullable<Response["result"]["case"]>;
type Result<Each extends Kind> = Extract<Response["result"], {case: Each}>["value"];

/** One request, from its user's side. */
class Question extends Call<Response> {
    /** onBegin: send it. */
    constructor(context: Context, options: CallOptions, defaultMs: number, private readonly onBegin: (question: Question) => void) {
        super(context, options, defaultMs);
    }

    protected begin(): void {
        this.onBegin(this);
    }

    protected onTime(): void {
        this.cancel({status: "DEADLINE_EXCEEDED", text: `no answer within ${Math.round(this.timeoutMs)} ms`});
    }

    cancel(why: Why): void {
        if (this.isUnderWay())
            this.fail(why);
    }

    answer(response: Response): void {
        if (this.isUnderWay())
            this.succeed(response);
    }
}

/** A connection to a node's snapshot process, on which one request is under way at a time. */
export class Exchange implements FrameSink {
    private socket: Socket | undefined;
    private reader = new FrameReader(this);
    private question: Question | undefined;
    private lastId = 0n;
    private isReady = false;
    private request: Uint8Array | undefined; // to be sent when it is ready
    private endpoint: Endpoint | undefined;
    private isClosed = false;

    /** options: of each request. */
    constructor(private readonly context: Context, readonly node: number, private readonly options: CallOptions, private readonly defaultMs: number) {
        this.endpoint = context.config.snapshotAddresses?.[node];
    }

    /** Close it. What was asked for is not wanted any more. */
    close(): void {
        this.isClosed = true;
        this.disconnect();
    }

    private disconnect(): void {
        this.socket?.destroy();
        this.socket = undefined;
        this.isReady = false;
        this.reader = new FrameReader(this);
        this.question?.cancel({status: "CANCELLED", text: "its connection was closed"});
    }

    private failure({status, message, cause}: Pick<McompError, "status" | "message" | "cause">): McompError {
        const address = this.endpoint ? ` (${formatEndpoint(this.endpoint)})` : "";
        return new McompError({status, cause, node: this.node, text: `snapshot process of node ${this.node}${address}: ${message}`});
    }

    /** The response to a request, whatever its status. Errors: McompError. */
    async send(op: Op, options: CallOptions = {}): Promise<Response> {
        const {snapshotAddresses, secondSnapshotAddresses} = this.context.config;
        const first = snapshotAddresses?.[this.node], second = secondSnapshotAddresses?.[this.node];
        if (!this.socket && first && second)
            await this.findActing([first, second], op?.case === "list" || op?.case === "pullFile" ? 0 : CHANGING); // both have files
        return this.sendThere(op, options);
    }

    /** Connect to the one that acts for the node: that is beside the server which serves it. If neither does, for so long, the endpoint is that of one which is
     *  there, and nothing is connected. Errors: McompError, the call is over. */
    private async findActing(places: readonly [Endpoint, Endpoint], patience: number): Promise<void> {
        const limit = this.options.timeoutMs ?? this.defaultMs, end = now() + Math.min(patience, limit);
        for (;;) {
            const there: Endpoint[] = [];
            for (const place of places) {
                this.endpoint = place;
                try {
                    const {status} = await this.sendThere({case: "roundQuery", value: {}}, {timeoutMs: Math.min(EACH, limit)});
                    if (status === Status.OK || status === Status.PERMISSION_DENIED)
                        return; // who may only fetch files may take them from any
                    there.push(place);
                } catch (error) {
                    if ((error as McompError).status === "CANCELLED")
                        throw error;
                }
                this.disconnect();
            }
            this.endpoint = there[0] ?? places[0];
            if (there.length === 0 || now() >= end)
                return;
            await pause(PAUSE); // the node's servers may be changing places
        }
    }

    private async sendThere(op: Op, options: CallOptions): Promise<Response> {
        if (this.isClosed)
            throw this.failure({status: "CANCELLED", message: "its connection was closed", cause: undefined});
        const id = ++this.lastId, message = toBinary(RequestSchema, create(RequestSchema, {id, grid: this.context.config.grid, op}));
        this.request = new BinaryWriter().bytes(message).finish();
        this.question = new Question(this.context, {...this.options, ...options}, this.defaultMs, () => this.begin());
        try {
            return await this.question.run();
        } catch (error) {
            throw this.failure(error as McompError);
        }
    }

    /** Its result, which is of this kind. Errors: McompError, also for what the process refuses. */
    judge<Each extends Kind>({status, message, result}: Response, kind: Each): Result<Each> {
        if (status === Status.OK && result.case === kind)
            return result.value as Result<Each>;
        if (status === Status.OK)
            throw this.failure({status: "UNIMPLEMENTED", message: "unexpected response: both sides must run the same version", cause: undefined});
        const name = statusName(status as number);
        throw this.failure({status: name, message: message || name, cause: undefined});
    }

    async ask<Each extends Kind>(op: Op, kind: Each): Promise<Result<Each>> {
        return this.judge(await this.send(op), kind);
    }

    // ---- the connection ----

    private begin(): void {
        const {node, endpoint, context: {identity}} = this;
        if (!endpoint) {
            this.lose({status: "FAILED_PRECONDITION", text: `it has no snapshot_address in mcomp.cfg: give each node one, as in node ${node} `
                + '{ address = "HOST:PORT" snapshot_address = "HOST:PORT" }'});
            return;
        }
        if (this.socket) {
            this.flush();
            return;
        }
        const options = {...endpoint, noDelay: true, autoSelectFamily: true};
        let socket: Socket;
        try {
            socket = identity ? identity.connect(options) : connect(options);
        } catch (error) {
            this.lose({status: (error as McompError).status, text: (error as McompError).message, cause: error});
            return;
        }
        this.socket = socket.unref(); // calls keep the process alive
        socket.on(identity ? "secureConnect" : "connect", () => {
            const distrust = identity?.judge(socket as TLSSocket, node);
            this.isReady = !distrust;
            if (distrust)
                this.lose(distrust);
            else
                this.flush();
        });
        socket.on("data", (bytes) => this.reader.feed(bytes));
        socket.on("end", () => this.lose({status: "UNAVAILABLE", text: "the process closed the connection"}, socket));
        socket.on("error", (error: NodeJS.ErrnoException) => this.lose(identity?.explain(error)
            ?? {status: "UNAVAILABLE", text: error.code ?? error.message, cause: error}, socket));
    }

    private flush(): void {
        if (this.isReady && this.request)
            this.socket!.write(this.request);
        if (this.isReady)
            this.request = undefined;
    }

    private lose(why: Why, socket = this.socket): void {
        if (socket !== this.socket)
            return; // it was closed before
        this.question?.cancel(why);
        this.disconnect();
    }

    limit(): number {
        return ANSWER_BYTES_MAX;
    }

    message(body: Uint8Array): boolean {
        let response: Response;
        try {
            response = fromBinary(ResponseSchema, body);
        } catch {
            this.breakOff();
            return false;
        }
        if (response.id === 0n || response.id === this.lastId) // 0: it refuses the connection
            this.question?.answer(response);
        return true;
    }

    beginRead(): false {
        this.breakOff();
        return false;
    }

    endRead(): void {}

    breakOff(): void {
        this.lose({status: "INTERNAL", text: "another program is listening there: check snapshot_address"});
    }
}
