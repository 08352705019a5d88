// SPDX-License-Identifier: Apache-2.0
// Restores a snapshot file into a running grid. docs/reference/protocol.md gives the guarantees between the steps. The
// file is read only as fast as the nodes accept data, so memory use is bounded.
import {randomBytes} from "node:crypto";
import type {GridConfig} from "../base/config.js";
import {crc32c} from "../base/crc32c.js";
import {hasStatus, McompError} from "../base/errors.js";
import {withJSON} from "../base/json.js";
import {split} from "../base/names.js";
import {type Response, RestoreEnd_Phase as Phase, RestoreState, type StatusResult} from "../gen/mcomp_pb.js";
import {Directory, ENTRY_BYTES, HEADER_BYTES, PAGE as DIRECTORY_PAGE, type Patch, State} from "../regions/directory.js";
import type {Op} from "../wire/frame.js";
import {PAGE, type SnapshotFile} from "./snapshot.js";

const NODE_IN_FLIGHT_MAX = 6,
    IN_FLIGHT_MAX = 96; // maximum number of requests in flight, per node and in total
const ATTEMPTS_MAX = 32; // maximum number of attempts to restore one node
const ZEROS_MAX = 16 << 20; // maximum run of zeros in one message
const EMPTY = new Uint8Array();

/** Result of {@link Grid.restoreSnapshot}. */
export interface Restored {
    /** Bytes sent to the nodes. */
    readonly storedBytes: bigint;
    /** Bytes that were zeroed without being sent. */
    readonly zeroedBytes: bigint;
    /** True if an earlier call had already sent all data, and this one only told the nodes to resume service. */
    readonly finishedEarlierRun: boolean;
    /** Why a damaged region directory could not be moved into a grid of a different shape. Usually absent. */
    readonly regionsLost?: string;
    /** With `tables`, the number of rows in each target. */
    readonly rows?: Readonly<Record<string, number>>;
}

/** The contents of one RestoreData request: data, followed by a number of zero bytes. */
interface DataMessage {
    readonly address: bigint;
    readonly data: Uint8Array;
    readonly zeros: number;
}

/** Sends a request to a node, retrying until it succeeds or times out. */
type SendRequest = (node: number, op: Op, kind: Response["result"]["case"]) => Promise<unknown>;

/** A node's restore status. */
type RestoreStatus = Pick<StatusResult, "restoreState" | "restoreId" | "restoreFile">;

/** Returns true if the file has the grid's segment size and initial nodes, so that the region directory stays in
 *  place. */
export function hasSameShape(file: SnapshotFile, {segmentSize, nodes}: GridConfig): boolean {
    return file.segmentSize === segmentSize && file.initialSize === segmentSize * BigInt(nodes.length);
}

/** Checks the file against a grid of `count` nodes. Errors: McompError OUT_OF_RANGE if it is larger;
 *  FAILED_PRECONDITION if regions would have to move to or from added nodes. */
export function checkFit(file: SnapshotFile, config: GridConfig, count: number): void {
    const size = config.segmentSize * BigInt(count);
    if (file.size > size)
        throw new McompError({
            status: "OUT_OF_RANGE",
            text:
                `the snapshot's array of ${file.size} bytes does not fit into this grid of ${size}: raise ` +
                "segment_size or nodes in mcomp.cfg, or add nodes",
        });
    if (!hasSameShape(file, config) && (file.size > file.initialSize || count > config.nodes.length))
        throw new McompError({
            status: "FAILED_PRECONDITION",
            text: "the snapshot's segment_size or nodes differ from this grid's, and there are added nodes: use 'mcomp snapshot restore'",
        });
}

/** Returns the patches that preserve region names when the grid's shape differs from the file's. Errors: McompError
 *  DATA_LOSS; FAILED_PRECONDITION if the directory does not fit, or a structure would have to move. */
async function relocateDirectory(
    file: SnapshotFile,
    config: GridConfig,
): Promise<{patches: Patch[]; regionsLost?: string}> {
    const {segmentSize, nodes} = config;
    if (hasSameShape(file, config)) return {patches: []};
    const header = await file.read(file.size - DIRECTORY_PAGE, HEADER_BYTES);
    let length: number;
    try {
        length = Directory.fromHeader(file.size, file.segmentSize, header).used * ENTRY_BYTES;
    } catch (error) {
        return {patches: [], ...(hasStatus(error, "NOT_FOUND") ? {} : {regionsLost: (error as Error).message})};
    }
    const entries = await file.read(file.size - DIRECTORY_PAGE - BigInt(length), length);
    let directory: Directory;
    try {
        directory = Directory.fromHeader(file.size, file.segmentSize, header).decode(entries);
    } catch (error) {
        return {patches: [], regionsLost: (error as Error).message};
    }
    for (const {name, address, length, type, state} of directory.entries) {
        const first = address / segmentSize,
            last = (address + length - 1n) / segmentSize;
        if (first !== last && state === State.IN_USE && !type && split(name)[0])
            throw new McompError({
                status: "FAILED_PRECONDITION",
                text: `${name} would extend from node ${first} to node ${last}, and be unusable: use 'mcomp snapshot restore', which moves it`,
            });
    }
    return {patches: directory.relocationPatches(segmentSize * BigInt(nodes.length), segmentSize)};
}

/** Yields the runs of non-zero pages in [begin, end), with the patches applied. `patches` must be sorted by address. */
async function* patchedRuns(
    file: SnapshotFile,
    patches: readonly Patch[],
    begin: bigint,
    end: bigint,
): AsyncGenerator<{address: bigint; data: Uint8Array}> {
    for (const {address, data} of patches) {
        const until = address + BigInt(data.length) < end ? address + BigInt(data.length) : end;
        if (begin >= until || address >= end) continue;
        if (begin < address) {
            yield* storedRuns(file, begin, address);
            begin = address;
        }
        const slice = data.subarray(Number(begin - address), Number(until - address));
        if (slice.some((byte) => byte !== 0)) yield {address: begin, data: slice};
        begin = until;
    }
    if (begin < end) yield* storedRuns(file, begin, end);
}

async function* storedRuns(
    file: SnapshotFile,
    begin: bigint,
    end: bigint,
): AsyncGenerator<{address: bigint; data: Uint8Array}> {
    for await (const {address, pages, data} of file.windows(begin, end)) {
        for (let i = 0n, stored = 0; pages >> i > 0n; i++) {
            const first = stored,
                at = address + i * BigInt(PAGE);
            for (; (pages >> i) & 1n; i++) stored++;
            const from = at < begin ? begin : at,
                to = address + i * BigInt(PAGE),
                until = to < end ? to : end,
                offset = first * PAGE;
            if (from < until)
                yield {address: from, data: data.subarray(offset + Number(from - at), offset + Number(until - at))};
        }
    }
}

/** Yields the contents of [begin, end) as messages with at most `maxBytes` bytes of data each. */
async function* dataMessages(
    file: SnapshotFile,
    patches: readonly Patch[],
    begin: bigint,
    end: bigint,
    maxBytes: number,
): AsyncGenerator<DataMessage> {
    let address = begin,
        data: Uint8Array = EMPTY; // the previous run, whose trailing zeros are not known yet
    function* upTo(next: bigint): Generator<DataMessage> {
        for (; data.length > maxBytes; address += BigInt(maxBytes), data = data.subarray(maxBytes))
            yield {address, data: data.subarray(0, maxBytes), zeros: 0};
        while (address < next) {
            const zeros = Math.min(ZEROS_MAX, Number(next - address) - data.length);
            yield {address, data, zeros};
            address += BigInt(data.length + zeros);
            data = EMPTY;
        }
    }
    for await (const run of patchedRuns(file, patches, begin, end)) {
        yield* upTo(run.address);
        ({address, data} = run);
    }
    yield* upTo(end);
}

/** Returns the id of an earlier restore of this file that lacks only its final step, or 0n if there is none. */
function findUnfinished(file: SnapshotFile, nodes: readonly RestoreStatus[]): bigint {
    const {restoreId, restoreFile} = nodes[0]!,
        {COMPLETE, UNSPECIFIED} = RestoreState;
    // No node resumes service until all are complete. So if each node is complete or serving, all data was stored.
    const allStored = nodes.every(
        (item) =>
            item.restoreId === restoreId &&
            item.restoreFile === restoreFile &&
            [COMPLETE, UNSPECIFIED].includes(item.restoreState),
    );
    return allStored && restoreFile === file.identity && nodes.some((item) => item.restoreState === COMPLETE)
        ? restoreId
        : 0n;
}

export class Restore {
    private readonly nodes: number[];
    private id = 0n;
    private serving = 0;
    private changed = false;
    private storedBytes = 0n;
    private zeroedBytes = 0n;
    private patches: readonly Patch[] = [];

    /** `count` is the number of nodes, including added ones. `messageBytes` returns the largest payload that a node
     *  accepts. */
    constructor(
        private readonly file: SnapshotFile,
        private readonly config: GridConfig,
        count: number,
        private readonly messageBytes: (node: number) => number,
        private readonly request: SendRequest,
    ) {
        checkFit(file, config, count);
        this.nodes = [...Array(count).keys()];
    }

    private async begin(node: number): Promise<void> {
        const value = {
            restoreId: this.id,
            file: this.file.identity,
            round: this.file.header.round,
            nodeCount: this.nodes.length,
        };
        await this.request(node, {case: "restoreBegin", value}, "restoreBegin");
    }

    private async end(node: number, phase: Phase): Promise<void> {
        await this.request(node, {case: "restoreEnd", value: {restoreId: this.id, phase}}, "restoreEnd");
    }

    /** Sends a node all its data. One server process must store all of it, so this starts over if the server restarts
     *  or the node fails over. `previousId` is the id of the node's previous restore. */
    private async fill(
        node: number,
        previousId: bigint,
        getState: (node: number) => Promise<RestoreStatus>,
    ): Promise<void> {
        for (let attempt = 1; ; attempt++) {
            try {
                await this.sendData(node);
                await this.end(node, Phase.COMPLETE);
                return;
            } catch (error) {
                if (
                    !(error instanceof McompError) ||
                    error.status !== "FAILED_PRECONDITION" ||
                    attempt === ATTEMPTS_MAX
                )
                    throw error;
            }
            const {restoreId, restoreState} = await getState(node),
                {UNSPECIFIED, LOST} = RestoreState;
            const isOwn = restoreId === this.id && restoreState !== UNSPECIFIED,
                isLost = restoreId === 0n && restoreState === LOST;
            if (!isOwn && !isLost && restoreId !== previousId)
                throw new McompError({
                    status: "FAILED_PRECONDITION",
                    node,
                    text: `node ${node} has been restored from another snapshot meanwhile`,
                });
            await this.begin(node);
        }
    }

    private async sendData(node: number): Promise<void> {
        const {segmentSize} = this.config,
            begin = BigInt(node) * segmentSize,
            maxBytes = this.messageBytes(node) / PAGE;
        const parts = dataMessages(this.file, this.patches, begin, begin + segmentSize, Math.floor(maxBytes) * PAGE),
            header = Buffer.alloc(16);
        let isStopped = false;
        const send = async () => {
            // all senders share one iterator
            for await (const {address, data, zeros} of {[Symbol.asyncIterator]: () => ({next: () => parts.next()})}) {
                if (isStopped) return;
                header.writeBigUInt64LE(address, 0);
                header.writeBigUInt64LE(BigInt(zeros), 8);
                const value = {
                    restoreId: this.id,
                    address,
                    zeros: BigInt(zeros),
                    data,
                    crc32c: crc32c(data, crc32c(header)),
                };
                await this.request(node, {case: "restoreData", value}, "restoreData");
                this.storedBytes += BigInt(data.length);
                this.zeroedBytes += BigInt(zeros);
            }
        };
        const length = Math.min(NODE_IN_FLIGHT_MAX, Math.ceil(IN_FLIGHT_MAX / this.nodes.length));
        // wait for all requests in flight before retrying
        const ended = await Promise.allSettled(Array.from({length}, () => send().finally(() => (isStopped = true))));
        for (const item of ended) if (item.status === "rejected") throw item.reason;
    }

    /** Describes the grid's state after a failure. */
    private get stateAfterFailure(): string {
        if (!this.changed) return "nothing was changed";
        return this.serving === 0
            ? "the nodes refuse requests until a restore completes: restore it again"
            : `${this.serving} of ${this.nodes.length} nodes serve the snapshot, the others refuse requests: restore it again to finish`;
    }

    /** Runs the restore, or only its final step if an earlier run did the rest. `getState` queries a node. Errors:
     *  McompError, whose message describes the grid's state. */
    async run(getState: (node: number) => Promise<RestoreStatus>): Promise<Restored> {
        const {nodes, file} = this,
            states = await Promise.all(nodes.map(getState)),
            unfinished = findUnfinished(file, states);
        let lost: {regionsLost?: string} = {};
        try {
            this.id = unfinished || randomBytes(8).readBigUInt64LE() | 1n;
            if (!unfinished) {
                await file.verify();
                ({patches: this.patches, ...lost} = await relocateDirectory(file, this.config));
                // node 0 first, so that the loser of two concurrent restores fails before it blocks other nodes
                await this.begin(0);
                await Promise.all(nodes.slice(1).map((node) => this.begin(node)));
                this.changed = true;
                await Promise.all(nodes.map((node) => this.fill(node, states[node]!.restoreId, getState)));
            }
            this.changed = true;
            await Promise.all(
                nodes.map(async (node) => {
                    await this.end(node, Phase.SERVE);
                    this.serving++;
                }),
            );
        } catch (error) {
            if (!(error instanceof McompError)) throw error;
            const {status, node, cause, message} = error;
            throw new McompError({status, node, cause, text: `${message}; ${this.stateAfterFailure}`});
        }
        return withJSON({
            storedBytes: this.storedBytes,
            zeroedBytes: this.zeroedBytes,
            finishedEarlierRun: unfinished !== 0n,
            ...lost,
        });
    }
}
