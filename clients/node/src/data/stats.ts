// SPDX-License-Identifier: Apache-2.0
// Node statistics and diagnostics: write maps, latency histograms, health checks and prepared transactions.
import {McompError} from "../base/errors.js";
import {forJSON, withJSON} from "../base/json.js";
import {checkRange, type Integer, nodeOf, type Shape, toBigInt} from "../base/split.js";
import type {
    DiagnoseResult,
    ListTransactionsResult,
    MapResult,
    PeerState as PeerMessage,
    StatsResult,
} from "../gen/mcomp_pb.js";

/** A message's fields, without the metadata that the protobuf library adds. */
export type Fields<Message> = Omit<Message, "$typeName" | "$unknown">;

const PAGE = 4096n;
const CELLS_MAX = 65536n;

export function fieldsOf<Message extends {$typeName: string; $unknown?: unknown}>({
    $typeName: _name,
    $unknown: _rest,
    ...fields
}: Message): Fields<Message> {
    return withJSON(fields);
}

// ---- write map ----

/** Write statistics for one cell of a {@link WriteMap}. Like the data, they survive server restarts. */
export interface MapCell {
    /** Number of writes, counted once for each 4096-byte page that they touched. */
    readonly writes: bigint;
    /** Time of the last write, in seconds since 1970 by the node's clock, or 0 if there was none. */
    readonly lastWriteS: number;
    /** Pages that were ever written to. */
    readonly pagesWritten: number;
    /** Pages that were written to since the snapshot of `sinceRound`. */
    readonly pagesChanged: number;
}

/** Shows which memory has been written. Result of {@link Grid.map}. */
export interface WriteMap {
    /** The cells in address order. */
    readonly cells: readonly MapCell[];
    /** The node's clock, seconds since 1970. */
    readonly nowS: number;
}

interface MapRequest {
    readonly node: number;
    readonly address: bigint;
    readonly length: bigint;
    readonly cellBytes: bigint;
}

/** Validates the arguments of a map request as the node would. Errors: McompError INVALID_ARGUMENT, OUT_OF_RANGE. */
export function checkMapRequest(shape: Shape, address: Integer, length: Integer, cellBytes: Integer): MapRequest {
    const from = toBigInt(address, "address"),
        bytes = toBigInt(length, "length"),
        cell = toBigInt(cellBytes, "cellBytes");
    const fail = (text: string) => new McompError({status: "INVALID_ARGUMENT", text});
    if ([from, bytes, cell].some((value) => value % PAGE !== 0n) || bytes <= 0n || cell <= 0n)
        throw fail(`address, length and cellBytes must be multiples of ${PAGE}, and the last two greater than 0`);
    checkRange(shape, from, Number(bytes));
    if (from / shape.segmentSize !== (from + bytes - 1n) / shape.segmentSize)
        throw fail("the range spans several nodes: request the part on each node separately");
    if ((bytes - 1n) / cell >= CELLS_MAX)
        throw fail(`too many cells: ${(bytes - 1n) / cell + 1n}; the maximum is ${CELLS_MAX}`);
    return {address: from, length: bytes, cellBytes: cell, node: nodeOf(shape, from)};
}

/** Converts a map response. Returns undefined unless it has exactly `count` cells. */
export function decodeWriteMap(
    {writes, lastWriteS, pagesWritten, pagesChanged, nowS}: MapResult,
    count: number,
): WriteMap | undefined {
    if ([writes, lastWriteS, pagesWritten, pagesChanged].some((list) => list.length !== count)) return undefined;
    const cells = writes.map((each, i) => ({
        writes: each,
        lastWriteS: lastWriteS[i]!,
        pagesWritten: pagesWritten[i]!,
        pagesChanged: pagesChanged[i]!,
    }));
    return withJSON({cells, nowS});
}

// ---- latency ----

/** A histogram bucket: `count` requests took less than `belowNs`, and at least the previous bucket's limit. */
export interface LatencyBucket {
    readonly belowNs: bigint;
    readonly count: bigint;
}

/** A histogram of request latencies. */
export class Latency {
    /** `sumNs` is the total latency. `buckets` is sorted by `belowNs` and has no empty bucket. */
    constructor(
        readonly sumNs = 0n,
        readonly buckets: readonly LatencyBucket[] = [],
    ) {}

    toJSON(): unknown {
        return forJSON({...this});
    }

    /** Number of requests. */
    get count(): bigint {
        return this.buckets.reduce((sum, {count}) => sum + count, 0n);
    }

    /** Returns the sum of this histogram and that of another node or operation. */
    add(other: Latency): Latency {
        return this.combine(other, 1n);
    }

    /** Returns the difference from an earlier reading of the same histogram. If the server has restarted in between,
     *  returns this histogram unchanged. */
    since(before: Latency): Latency {
        const difference = this.combine(before, -1n);
        return difference.buckets.some(({count}) => count < 0n) ? this : difference;
    }

    private combine(other: Latency, sign: bigint): Latency {
        const counts = new Map(this.buckets.map(({belowNs, count}) => [belowNs, count]));
        for (const {belowNs, count} of other.buckets) counts.set(belowNs, (counts.get(belowNs) ?? 0n) + sign * count);
        const buckets = [...counts].map(([belowNs, count]) => ({belowNs, count})).filter(({count}) => count !== 0n);
        return new Latency(
            this.sumNs + sign * other.sumNs,
            buckets.sort((a, b) => (a.belowNs < b.belowNs ? -1 : 1)),
        );
    }

    /** Returns the latency percentile in nanoseconds, overestimated by at most an eighth. Returns 0n if the histogram
     *  is empty. */
    percentile(percent: number): bigint {
        const rank = Number(this.count) * (percent / 100) * (1 - 1e-12);
        let seen = 0n;
        return this.buckets.find(({count}) => Number((seen += count)) >= rank)?.belowNs ?? 0n;
    }
}

/** Counters for one type of operation since the node's server started. */
export interface OperationStats {
    /** "read", "write", "add", "cas", "execute" and so on, as in the operation log. */
    readonly operation: string;
    /** Number of completed requests. */
    readonly count: bigint;
    /** Number of requests that completed with a status other than OK. */
    readonly errors: bigint;
    /** Bytes transferred by successful requests. */
    readonly bytes: bigint;
    /** Time from receiving a request until its response was written to the socket, or until it was ready if a worker
     *  thread produced it. */
    readonly latency: Latency;
}

/** Converts a stats response. Returns undefined if it is malformed. */
export function decodeStats({operations}: StatsResult): OperationStats[] | undefined {
    const isAscending = (list: readonly bigint[]) => list.every((value, i) => i === 0 || value > list[i - 1]!);
    if (
        !operations.every(
            ({latencyBelowNs, latencyCount}) =>
                latencyBelowNs.length === latencyCount.length && isAscending(latencyBelowNs),
        )
    )
        return undefined;
    return operations.map(({operation, count, latencySumNs, latencyBelowNs, latencyCount}) =>
        withJSON({
            operation,
            count: count?.count ?? 0n,
            errors: count?.errors ?? 0n,
            bytes: count?.bytes ?? 0n,
            latency: new Latency(
                latencySumNs,
                latencyBelowNs.map((belowNs, i) => ({belowNs, count: latencyCount[i]!})),
            ),
        }),
    );
}

// ---- diagnostics ----

/** The state of a node's connection to another node. See PeerState in mcomp.proto. */
export type PeerState = Fields<PeerMessage>;

/** A node's checks for common problems. See DiagnoseResult in mcomp.proto. */
export type Diagnosis = Omit<Fields<DiagnoseResult>, "peers"> & {readonly peers: readonly PeerState[]};

export function decodeDiagnosis(result: DiagnoseResult): Diagnosis {
    return withJSON({...fieldsOf(result), peers: result.peers.map(fieldsOf)});
}

/** A transaction that a node has voted on, and whose outcome it does not know yet. */
export interface PreparedTransaction {
    readonly session: number;
    readonly lane: number;
    readonly generation: bigint;
    readonly sequence: bigint;
    /** Milliseconds since the transaction was prepared, or since the server recovered it at startup. */
    readonly ageMs: bigint;
    /** The participating nodes, including this one. */
    readonly nodes: readonly number[];
}

export function decodePrepared({transactions}: ListTransactionsResult): PreparedTransaction[] {
    return transactions.map(({id, ageMs, nodes}) => {
        const {session = 0, lane = 0, generation = 0n, sequence = 0n} = id ?? {};
        return withJSON({session, lane, generation, sequence, ageMs, nodes});
    });
}
