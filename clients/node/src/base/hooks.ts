// SPDX-License-Identifier: Apache-2.0
// Telling others what a grid does: who subscribes to its channels of node:diagnostics_channel, who listens to its events, and who sets NODE_DEBUG=mcomp.
import * as diagnostics from "node:diagnostics_channel"; // as a whole: Node before 18.19 has no tracingChannel
import {debuglog} from "node:util";
import {type Endpoint, formatEndpoint, type GridConfig} from "./config.js";
import {McompError, type Why} from "./errors.js";
import {withJSON} from "./json.js";

/** A call of a grid, as subscribers of the tracing channel "mcomp:call" see it. */
export interface CallInfo {
    /** Name of the grid. */
    readonly grid: string;
    /** "read", "write", "multi", "fetch_add", "compare_and_swap", "transaction", "status" …, as with clients in other languages. */
    readonly operation: string;
    /** What it reads or writes; of transactions only what they write. */
    readonly ranges: readonly {readonly address: bigint; readonly length: bigint}[];
    /** That it is about; undefined: there are several. */
    readonly node: number | undefined;
    /** Of this node. */
    readonly address: Endpoint | undefined;
    /** Once it has failed. */
    readonly error?: unknown;
}

/** A connection, as the listeners of a grid's events "connected" and "disconnected" see it, and subscribers of the channels "mcomp:connected" and
 *  "mcomp:disconnected". */
export interface ConnectionInfo {
    /** Name of the grid. */
    readonly grid: string;
    readonly node: number;
    readonly address: Endpoint;
    /** Of "disconnected": why it was lost, or could not be made. */
    readonly error: McompError | undefined;
}

const calls = (diagnostics as Partial<typeof diagnostics>).tracingChannel?.<unknown, CallInfo>("mcomp:call");
const parts = calls ? [calls.start, calls.end, calls.asyncStart, calls.asyncEnd, calls.error] : [];
const connected = diagnostics.channel("mcomp:connected"), disconnected = diagnostics.channel("mcomp:disconnected");
const log = debuglog("mcomp");

const names = new Map<string, string>();

/** Name of an operation, from that of its field in a request: "dictPut" is "dict_put". */
export function operationName(field: string): string {
    let name = names.get(field);
    if (name === undefined)
        names.set(field, name = field.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`));
    return name;
}

/** Somebody wants to know of calls. */
export function isTraced(): boolean {
    return parts.some((part) => part.hasSubscribers);
}

/** Make a call, and tell them. */
export function trace<Result>(info: CallInfo, make: () => Promise<Result>): Promise<Result> {
    return calls!.tracePromise(make, info);
}

/** Tell of a connection that can be used, or why it cannot. emit: tell the listeners of the grid. */
export function tellConnection({grid}: GridConfig, node: number, address: Endpoint, why: Why | undefined,
    emit: (event: string, info: ConnectionInfo) => void): void {
    const channel = why ? disconnected : connected, error = why && new McompError({...why, node});
    const info = withJSON({grid, node, address, error});
    log("grid %s: node %d (%s): %s", grid, node, formatEndpoint(address), why?.text ?? "connected");
    channel.publish(info);
    process.nextTick(emit, why ? "disconnected" : "connected", info); // what a listener throws is not thrown into our work
}

// ---- OpenTelemetry ----

type Attributes = Record<string, string | number>;

/** As much of a Span of @opentelemetry/api as is needed. */
export interface Span {
    setAttributes(attributes: Attributes): unknown;
    setStatus(status: {code: number; message?: string}): unknown;
    end(): void;
}

/** What {@link openTelemetry} needs: a Tracer and a Meter of @opentelemetry/api, or one of them. */
export interface Telemetry {
    readonly tracer?: {startSpan(name: string, options?: {kind?: number; attributes?: Attributes}): Span} | undefined;
    readonly meter?: {createHistogram(name: string, options?: {unit?: string; description?: string; advice?: {explicitBucketBoundaries?: number[]}}):
        {record(value: number, attributes?: Attributes): void}} | undefined;
}

const BUCKETS = [0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1, 5, 10]; // seconds, as the conventions advise; the default ones are meant for milliseconds
const CLIENT = 2, ERROR = 2; // SpanKind, SpanStatusCode

function attributesOf({grid, operation, address, error}: CallInfo): Attributes {
    return {"db.system.name": "mcomp", "db.namespace": grid, "db.operation.name": operation,
        ...(address && {"server.address": address.host, "server.port": address.port}),
        ...(error instanceof Error && {"error.type": error.name}),
        ...(error instanceof McompError && {"db.response.status_code": error.status})};
}

/** Make a span of each call of all grids, and a histogram of their durations, with the names of the semantic conventions for databases:
 *
 *  ```ts
 *  import {metrics, trace} from "@opentelemetry/api";
 *  openTelemetry({tracer: trace.getTracer("mcomp"), meter: metrics.getMeter("mcomp")});
 *  ```
 *
 *  Returns a function that ends it. Needs Node 18.19 or later; does nothing in earlier ones. */
export function openTelemetry({tracer, meter}: Telemetry): () => void {
    const durations = meter?.createHistogram("db.client.operation.duration", {unit: "s", description: "Duration of database client operations.",
        advice: {explicitBucketBoundaries: [...BUCKETS]}});
    const begun = new WeakMap<CallInfo, {readonly span: Span | undefined; readonly at: number}>();
    const subscriber = {
        start: (call: CallInfo) => {
            const span = tracer?.startSpan(`${call.operation} ${call.grid}`, {kind: CLIENT, attributes: attributesOf(call)});
            begun.set(call, {span, at: performance.now()});
        },
        asyncEnd: (call: CallInfo) => {
            const {span, at} = begun.get(call) ?? {}, attributes = attributesOf(call);
            if (at === undefined)
                return; // it began before us
            if (call.error !== undefined) {
                span?.setAttributes(attributes);
                span?.setStatus({code: ERROR, message: String((call.error as Error).message)});
            }
            span?.end();
            durations?.record((performance.now() - at) / 1000, attributes);
        },
        end: () => {},
        asyncStart: () => {},
        error: () => {},
    };
    calls?.subscribe(subscriber);
    return () => calls?.unsubscribe(subscriber);
}
