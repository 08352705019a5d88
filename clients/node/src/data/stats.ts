// SPDX-License-Identifier: Apache-2.0
// What nodes tell of their memory and their work.
import {McompError} from "../base/errors.js";
import {forJSON, withJSON} from "../base/json.js";
import {checkRange, type Integer, nodeOf, type Shape, toBigInt} from "../base/split.js";
import type {DiagnoseResult, ListTransactionsResult, MapResult, PeerState as PeerMessage, StatsResult} from "../gen/mcomp_pb.js";

/** What a message says, without what the protobuf library adds to it. */
export type Fields<Message> = Omit<Message, "$typeName" | "$unknown">;

const PAGE = 4096n;
const CELLS_MAX = 65536n;

export function fieldsOf<Message extends {$typeName: string; $unknown?: unknown}>({$typeName: _name, $unknown: _rest, ...fields}: Message): Fields<Message> {
    return withJSON(fields);
}

// ---- what was written ----

/** A part of the grid. The numbers outlive the servers, as the bytes do. */
export interface MapCell {
    /** That touched a page of 4096 bytes of it; one that touched several counts for each. */
    readonly writes: bigint;
    /** The last of them, in seconds since 1970 by the node's clock; 0: never. */
    readonly lastWriteS: number;
    /** Pages that were ever written to. */
    readonly pagesWritten: number;
    /** Pages that were written to since the snapshot of `sinceRound`. */
    readonly pagesChanged: number;
}

/** Which memory was written to: {@link Grid.map}. */
export interface WriteMap {
    /** In the order of addresses. */
    readonly cells: readonly MapCell[];
    /** The node's clock, seconds since 1970. */
    readonly nowS: number;
}

interface Wanted {
    readonly node: number;
    readonly address: bigint;
    readonly length: bigint;
    readonly cellBytes: bigint;
}

/** What is to be mapped, checked as the node would. Errors: McompError INVALID_ARGUMENT, OUT_OF_RANGE. */
export function checkMap(shape: Shape, address: Integer, length: Integer, cellBytes: Integer): Wanted {
    const from = toBigInt(address, "address"), bytes = toBigInt(length, "length"), cell = toBigInt(cellBytes, "cellBytes");
    const fail = (text: string) => new McompError({status: "INVALID_ARGUMENT", text});
    if ([from, bytes, cell].some((one) => one % PAGE !== 0n) || bytes <= 0n || cell <= 0n)
        throw fail(`address, length and cellBytes must be multiples of ${PAGE}, and the last two greater than 0`);
    checkRange(shape, from, Number(bytes));
    if (from / shape.segmentSize !== (from + bytes - 1n) / shape.segmentSize)
        throw fail("the range spans several nodes: request the part on each node separately");
    if ((bytes - 1n) / cell >= CELLS_MAX)
        throw fail(`too many cells: ${(bytes - 1n) / cell + 1n}; the maximum is ${CELLS_MAX}`);
    return {address: from, length: bytes, cellBytes: cell, node: nodeOf(shape, from)};
}

/** undefined: the answer does not have so many cells. */
export function takeMap({writes, lastWriteS, pagesWritten, pagesChanged, nowS}: MapResult, count: number): WriteMap | undefined {
    if ([writes, lastWriteS, pagesWritten, pagesChanged].some((list) => list.length !== count))
        return undefined;
    const cells = writes.map((each, i) => ({writes: each, lastWriteS: lastWriteS[i]!, pagesWritten: pagesWritten[i]!, pagesChanged: pagesChanged[i]!}));
    return withJSON({cells, nowS});
}

// ---- how long requests take ----

/** So many requests took less than `belowNs`, and not less than the bucket before says. */
export interface LatencyBucket {
    readonly belowNs: bigint;
    readonly count: bigint;
}

/** How long requests took: a histogram. */
export class Latency {
    /** sumNs: of all of them. buckets: `belowNs` grows, and none is empty. */
    constructor(readonly sumNs = 0n, readonly buckets: readonly LatencyBucket[] = []) {}

    toJSON(): unknown {
        return forJSON({...this});
    }

    /** Number of requests. */
    get count(): bigint {
        return this.buckets.reduce((sum, {count}) => sum + count, 0n);
    }

    /** With those of another node, or another operation. */
    add(other: Latency): Latency {
        return this.combine(other, 1n);
    }

    /** Without those of the same histogram as it was earlier. If the server was started anew meanwhile, all of them came since. */
    since(before: Latency): Latency {
        const rest = this.combine(before, -1n);
        return rest.buckets.some(({count}) => count < 0n) ? this : rest;
    }

    private combine(other: Latency, sign: bigint): Latency {
        const counts = new Map(this.buckets.map(({belowNs, count}) => [belowNs, count]));
        for (const {belowNs, count} of other.buckets)
            counts.set(belowNs, (counts.get(belowNs) ?? 0n) + sign * count);
        const buckets = [...counts].map(([belowNs, count]) => ({belowNs, count})).filter(({count}) => count !== 0n);
        return new Latency(this.sumNs + sign * other.sumNs, buckets.sort((a, b) => (a.belowNs < b.belowNs ? -1 : 1)));
    }

    /** Nanoseconds within which so many percent of the requests were done, at most an eighth more than the truth; 0n if there were none. */
    percentile(percent: number): bigint {
        const wanted = Number(this.count) * (percent / 100) * (1 - 1e-12);
        let seen = 0n;
        return this.buckets.find(({count}) => Number(seen += count) >= wanted)?.belowNs ?? 0n;
    }
}

/** What a node's server has done since it started. */
export interface OperationStats {
    /** "read", "write", "add", "cas", "execute" … as in the operation log. */
    readonly operation: string;
    /** Requests that were answered. */
    readonly count: bigint;
    /** Of these, with a status other than OK. */
    readonly errors: bigint;
    /** Moved by the others. */
    readonly bytes: bigint;
    /** From the receipt of a request until its answer was given to the socket, or, where a worker made it, was ready. */
    readonly latency: Latency;
}

/** undefined: the answer makes no sense. */
export function takeStats({operations}: StatsResult): OperationStats[] | undefined {
    const grows = (list: readonly bigint[]) => list.every((one, i) => i === 0 || one > list[i - 1]!);
    if (!operations.every(({latencyBelowNs, latencyCount}) => latencyBelowNs.length === latencyCount.length && grows(latencyBelowNs)))
        return undefined;
    return operations.map(({operation, count, latencySumNs, latencyBelowNs, latencyCount}) => withJSON({operation, count: count?.count ?? 0n,
        errors: count?.errors ?? 0n, bytes: count?.bytes ?? 0n,
        latency: new Latency(latencySumNs, latencyBelowNs.map((belowNs, i) => ({belowNs, count: latencyCount[i]!})))}));
}

// ---- what usually goes wrong ----

/** How a node reaches another one: message PeerState of mcomp.proto. */
export type PeerState = Fields<PeerMessage>;

/** What usually goes wrong, as a node sees it: message DiagnoseResult of mcomp.proto. */
export type Diagnosis = Omit<Fields<DiagnoseResult>, "peers"> & {readonly peers: readonly PeerState[]};

export function takeDiagnosis(result: DiagnoseResult): Diagnosis {
    return withJSON({...fieldsOf(result), peers: result.peers.map(fieldsOf)});
}

/** A transaction that a node has voted on, and that is not decided as far as it knows. */
export interface PreparedTransaction {
    readonly session: number;
    readonly lane: number;
    readonly generation: bigint;
    readonly sequence: bigint;
    /** Since it was prepared, or since the node's server found it when it started. */
    readonly ageMs: bigint;
    /** That take part, this one included. */
    readonly nodes: readonly number[];
}

export function takePrepared({transactions}: ListTransactionsResult): PreparedTransaction[] {
    return transactions.map(({id, ageMs, nodes}) => {
        const {session = 0, lane = 0, generation = 0n, sequence = 0n} = id ?? {};
        return withJSON({session, lane, generation, sequence, ageMs, nodes});
    });
}
