// SPDX-License-Identifier: Apache-2.0
// Instrumentation: publishes a grid's activity to node:diagnostics_channel, to event listeners, and to the debug log
// (NODE_DEBUG=mcomp).
import {channel, tracingChannel} from "node:diagnostics_channel";
import {debuglog} from "node:util";
import {type Endpoint, formatEndpoint, type GridConfig} from "./config.js";
import {McompError, type Why} from "./errors.js";
import {withJSON} from "./json.js";

/** Describes a call to subscribers of the tracing channel "mcomp:call". */
export interface CallInfo {
    /** Name of the grid. */
    readonly grid: string;
    /** "read", "write", "multi", "fetch_add", "compare_and_swap", "transaction", "status" and so on. All mcomp clients
     *  use the same names. */
    readonly operation: string;
    /** The ranges that the call reads or writes. For a transaction, only those that it writes. */
    readonly ranges: readonly {readonly address: bigint; readonly length: bigint}[];
    /** The target node, or undefined if the call involves several nodes. */
    readonly node: number | undefined;
    /** Network address of the target node. */
    readonly address: Endpoint | undefined;
    /** The error, set once the call has failed. */
    readonly error?: unknown;
}

/** Payload of a grid's "connected" and "disconnected" events, and of the channels "mcomp:connected" and
 *  "mcomp:disconnected". */
export interface ConnectionInfo {
    /** Name of the grid. */
    readonly grid: string;
    readonly node: number;
    readonly address: Endpoint;
    /** For "disconnected", the reason why the connection was lost or could not be established. */
    readonly error: McompError | undefined;
}

const calls = tracingChannel<CallInfo>("mcomp:call");
const connected = channel("mcomp:connected"),
    disconnected = channel("mcomp:disconnected");
const log = debuglog("mcomp");

const names = new Map<string, string>();

/** Converts a request's field name to an operation name, such as "dictPut" to "dict_put". */
export function operationName(field: string): string {
    let name = names.get(field);
    if (name === undefined) names.set(field, (name = field.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`)));
    return name;
}

/** Returns true if the tracing channel has subscribers. */
export function isTraced(): boolean {
    return calls.hasSubscribers;
}

/** Runs a call and publishes its start and end on the tracing channel. */
export function trace<Result>(info: CallInfo, run: () => Promise<Result>): Promise<Result> {
    return calls.tracePromise(run, info);
}

/** Publishes a "connected" event, or a "disconnected" event if `reason` is set. `emit` notifies the grid's
 *  listeners. */
export function publishConnectionEvent(
    {grid}: GridConfig,
    node: number,
    address: Endpoint,
    reason: Why | undefined,
    emit: (event: string, info: ConnectionInfo) => void,
): void {
    const error = reason && new McompError({...reason, node});
    const info = withJSON({grid, node, address, error});
    log("grid %s: node %d (%s): %s", grid, node, formatEndpoint(address), reason?.text ?? "connected");
    (reason ? disconnected : connected).publish(info);
    // deferred, so that a listener's exception cannot unwind our stack
    process.nextTick(emit, reason ? "disconnected" : "connected", info);
}

// ---- OpenTelemetry ----

type Attributes = Record<string, string | number>;

/** The subset of @opentelemetry/api's Span that mcomp uses. */
export interface Span {
    setAttributes(attributes: Attributes): unknown;
    setStatus(status: {code: number; message?: string}): unknown;
    end(): void;
}

/** Argument of {@link openTelemetry}: a Tracer, a Meter, or both, from @opentelemetry/api. */
export interface Telemetry {
    readonly tracer?: {startSpan(name: string, options?: {kind?: number; attributes?: Attributes}): Span} | undefined;
    readonly meter?:
        | {
              createHistogram(
                  name: string,
                  options?: {unit?: string; description?: string; advice?: {explicitBucketBoundaries?: number[]}},
              ): {record(value: number, attributes?: Attributes): void};
          }
        | undefined;
}

// histogram buckets in seconds, as the semantic conventions advise; the defaults assume milliseconds
const BUCKETS = [0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1, 5, 10];
const CLIENT = 2,
    ERROR = 2; // SpanKind, SpanStatusCode

function attributesOf({grid, operation, address, error}: CallInfo): Attributes {
    return {
        "db.system.name": "mcomp",
        "db.namespace": grid,
        "db.operation.name": operation,
        ...(address && {"server.address": address.host, "server.port": address.port}),
        ...(error instanceof Error && {"error.type": error.name}),
        ...(error instanceof McompError && {"db.response.status_code": error.status}),
    };
}

/** Records a span for each call on any grid, and a histogram of call durations. Names follow the semantic conventions
 *  for databases:
 *
 *  ```ts
 *  import {metrics, trace} from "@opentelemetry/api";
 *  openTelemetry({tracer: trace.getTracer("mcomp"), meter: metrics.getMeter("mcomp")});
 *  ```
 *
 *  Returns a function that stops recording. */
export function openTelemetry({tracer, meter}: Telemetry): () => void {
    const durations = meter?.createHistogram("db.client.operation.duration", {
        unit: "s",
        description: "Duration of database client operations.",
        advice: {explicitBucketBoundaries: [...BUCKETS]},
    });
    const started = new WeakMap<CallInfo, {readonly span: Span | undefined; readonly at: number}>();
    const subscriber = {
        start: (call: CallInfo) => {
            const span = tracer?.startSpan(`${call.operation} ${call.grid}`, {
                kind: CLIENT,
                attributes: attributesOf(call),
            });
            started.set(call, {span, at: performance.now()});
        },
        asyncEnd: (call: CallInfo) => {
            const {span, at} = started.get(call) ?? {},
                attributes = attributesOf(call);
            if (at === undefined) return; // the call started before we subscribed
            if (call.error !== undefined) {
                span?.setAttributes(attributes);
                span?.setStatus({code: ERROR, message: String((call.error as Error).message)});
            }
            span?.end();
            durations?.record((performance.now() - at) / 1000, attributes);
        },
    };
    calls.subscribe(subscriber);
    return () => calls.unsubscribe(subscriber);
}
