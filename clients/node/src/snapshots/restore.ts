// SPDX-License-Identifier: Apache-2.0
// A snapshot file into a grid that runs: docs/protocol.md tells what holds between the steps. The file is read as the nodes take it, so memory is bounded.
import {randomBytes} from "node:crypto";
import type {GridConfig} from "../base/config.js";
import {crc32c} from "../base/crc32c.js";
import {hasStatus, McompError} from "../base/errors.js";
import {withJSON} from "../base/json.js";
import {type Response, RestoreEnd_Phase as Phase, RestoreState, type StatusResult} from "../gen/mcomp_pb.js";
import {Directory, ENTRY_BYTES, HEADER_BYTES, PAGE as DIRECTORY_PAGE, type Patch} from "../regions/directory.js";
import type {Op} from "../wire/frame.js";
import {PAGE, type SnapshotFile} from "./snapshot.js";

const PARTS_OF_NODE = 6, PARTS_MAX = 96; // under way
const STARTS_MAX = 32;                   // of one node's part
const ZEROS_MAX = 16 << 20;              // of one message
const NOTHING = new Uint8Array();

/** What {@link Grid.restoreSnapshot} has done. */
export interface Restored {
    /** That were sent. */
    readonly storedBytes: bigint;
    /** That were made zero without being sent. */
    readonly zeroedBytes: bigint;
    /** An earlier call had brought each node its bytes, and this one told them to serve. */
    readonly finishedEarlierRun: boolean;
    /** Why regions of a grid of another shape have lost their names. Missing: they have not. */
    readonly regionsLost?: string;
}

/** Bytes for a node, and zeros behind them. */
interface Part {
    readonly address: bigint;
    readonly data: Uint8Array;
    readonly zeros: number;
}

/** A request to a node, which is made until it succeeds or the time is over. */
type Ask = (node: number, op: Op, kind: Response["result"]["case"]) => Promise<unknown>;

/** What a node tells of restores. */
type State = Pick<StatusResult, "restoreState" | "restoreId" | "restoreFile">;

/** What other bytes than those of the file a grid of another shape gets, so that its regions keep their names. Errors: McompError DATA_LOSS. */
async function movedRegions(file: SnapshotFile, {segmentSize, nodes}: GridConfig): Promise<{patches: Patch[]; regionsLost?: string}> {
    if (file.segmentSize === segmentSize && file.header.nodes === nodes.length)
        return {patches: []};
    const header = await file.read(file.size - DIRECTORY_PAGE, HEADER_BYTES);
    let length = 0;
    try {
        length = Directory.of(file.size, file.segmentSize, header).used * ENTRY_BYTES;
    } catch (error) {
        return {patches: [], ...hasStatus(error, "NOT_FOUND") ? {} : {regionsLost: (error as Error).message}};
    }
    const entries = await file.read(file.size - DIRECTORY_PAGE - BigInt(length), length);
    try {
        return {patches: Directory.of(file.size, file.segmentSize, header).decode(entries).moved(segmentSize * BigInt(nodes.length), segmentSize)};
    } catch (error) {
        return {patches: [], regionsLost: (error as Error).message};
    }
}

/** Runs of pages in [begin, end) that are not all zero. patches: in the order of their addresses. */
async function* runsOf(file: SnapshotFile, patches: readonly Patch[], begin: bigint, end: bigint): AsyncGenerator<{address: bigint; data: Uint8Array}> {
    for (const {address, data} of patches) {
        const until = address + BigInt(data.length) < end ? address + BigInt(data.length) : end;
        if (begin >= until || address >= end)
            continue;
        if (begin < address) {
            yield* storedRunsOf(file, begin, address);
            begin = address;
        }
        const own = data.subarray(Number(begin - address), Number(until - address));
        if (own.some((byte) => byte !== 0))
            yield {address: begin, data: own};
        begin = until;
    }
    if (begin < end)
        yield* storedRunsOf(file, begin, end);
}

async function* storedRunsOf(file: SnapshotFile, begin: bigint, end: bigint): AsyncGenerator<{address: bigint; data: Uint8Array}> {
    for await (const {address, pages, data} of file.windows(begin, end)) {
        for (let i = 0n, stored = 0; pages >> i > 0n; i++) {
            const first = stored, at = address + i * BigInt(PAGE);
            for (; (pages >> i) & 1n; i++)
                stored++;
            const from = at < begin ? begin : at, to = address + i * BigInt(PAGE), until = to < end ? to : end, offset = first * PAGE;
            if (from < until)
                yield {address: from, data: data.subarray(offset + Number(from - at), offset + Number(until - at))};
        }
    }
}

/** All that a node gets, in messages whose data is at most `longest` bytes. */
async function* partsOf(file: SnapshotFile, patches: readonly Patch[], begin: bigint, end: bigint, longest: number): AsyncGenerator<Part> {
    let address = begin, data: Uint8Array = NOTHING; // the last run, which still lacks the zeros behind it
    function* upTo(next: bigint): Generator<Part> {
        for (; data.length > longest; address += BigInt(longest), data = data.subarray(longest))
            yield {address, data: data.subarray(0, longest), zeros: 0};
        while (address < next) {
            const zeros = Math.min(ZEROS_MAX, Number(next - address) - data.length);
            yield {address, data, zeros};
            address += BigInt(data.length + zeros);
            data = NOTHING;
        }
    }
    for await (const run of runsOf(file, patches, begin, end)) {
        yield* upTo(run.address);
        ({address, data} = run);
    }
    yield* upTo(end);
}

/** The restore of this file that only waits for nodes to be told to serve; 0n: there is none. */
function findUnfinished(file: SnapshotFile, nodes: readonly State[]): bigint {
    const {restoreId, restoreFile} = nodes[0]!, {COMPLETE, UNSPECIFIED} = RestoreState;
    // A node is told to serve only after all are complete: so where each is complete or serves, all were.
    const isThrough = nodes.every((one) => one.restoreId === restoreId && one.restoreFile === restoreFile
        && [COMPLETE, UNSPECIFIED].includes(one.restoreState));
    return isThrough && restoreFile === file.identity && nodes.some((one) => one.restoreState === COMPLETE) ? restoreId : 0n;
}

export class Restore {
    private readonly nodes: number[];
    private id = 0n;
    private serving = 0;
    private changed = false;
    private storedBytes = 0n;
    private zeroedBytes = 0n;
    private patches: readonly Patch[] = [];

    /** messageBytes: that a node takes. */
    constructor(private readonly file: SnapshotFile, private readonly config: GridConfig, private readonly messageBytes: (node: number) => number,
        private readonly ask: Ask) {
        const size = config.segmentSize * BigInt(config.nodes.length);
        this.nodes = [...config.nodes.keys()];
        if (file.size > size)
            throw new McompError({status: "OUT_OF_RANGE", text: `the snapshot's array of ${file.size} bytes does not fit into this grid of ${size}: raise `
                + "segment_size or nodes in mcomp.cfg"});
    }

    private async begin(node: number): Promise<void> {
        await this.ask(node, {case: "restoreBegin", value: {restoreId: this.id, file: this.file.identity, round: this.file.header.round}}, "restoreBegin");
    }

    private async end(node: number, phase: Phase): Promise<void> {
        await this.ask(node, {case: "restoreEnd", value: {restoreId: this.id, phase}}, "restoreEnd");
    }

    /** A node is complete only if one server process has stored all of its bytes. If another process serves the node before that, because the server was
     *  restarted or the node's second process has taken over, its part starts over. former: the restore before this one. */
    private async fill(node: number, former: bigint, look: (node: number) => Promise<State>): Promise<void> {
        for (let starts = 1; ; starts++) {
            try {
                await this.bring(node);
                await this.end(node, Phase.COMPLETE);
                return;
            } catch (error) {
                if (!(error instanceof McompError) || error.status !== "FAILED_PRECONDITION" || starts === STARTS_MAX)
                    throw error;
            }
            const {restoreId, restoreState} = await look(node), {UNSPECIFIED, LOST} = RestoreState;
            const isOwn = restoreId === this.id && restoreState !== UNSPECIFIED, isLost = restoreId === 0n && restoreState === LOST;
            if (!isOwn && !isLost && restoreId !== former)
                throw new McompError({status: "FAILED_PRECONDITION", node, text: `node ${node} has been restored from another snapshot meanwhile`});
            await this.begin(node);
        }
    }

    private async bring(node: number): Promise<void> {
        const {segmentSize} = this.config, begin = BigInt(node) * segmentSize, longest = this.messageBytes(node) / PAGE;
        const parts = partsOf(this.file, this.patches, begin, begin + segmentSize, Math.floor(longest) * PAGE), head = Buffer.alloc(16);
        let isOver = false;
        const send = async () => {
            for await (const {address, data, zeros} of {[Symbol.asyncIterator]: () => ({next: () => parts.next()})}) { // which all of them take from
                if (isOver)
                    return;
                head.writeBigUInt64LE(address, 0);
                head.writeBigUInt64LE(BigInt(zeros), 8);
                const value = {restoreId: this.id, address, zeros: BigInt(zeros), data, crc32c: crc32c(data, crc32c(head))};
                await this.ask(node, {case: "restoreData", value}, "restoreData");
                this.storedBytes += BigInt(data.length);
                this.zeroedBytes += BigInt(zeros);
            }
        };
        const length = Math.min(PARTS_OF_NODE, Math.ceil(PARTS_MAX / this.nodes.length));
        const ended = await Promise.allSettled(Array.from({length}, () => send().finally(() => (isOver = true)))); // none may be left when it starts over
        for (const one of ended)
            if (one.status === "rejected")
                throw one.reason;
    }

    /** What holds after a failure. */
    private get rest(): string {
        if (!this.changed)
            return "nothing was changed";
        return this.serving === 0 ? "the nodes refuse requests until a restore completes: restore it again"
            : `${this.serving} of ${this.nodes.length} nodes serve the snapshot, the others refuse requests: restore it again to finish`;
    }

    /** All steps, or the last if that is what an earlier run has left. look: asks a node. Errors: McompError, which says what holds now. */
    async run(look: (node: number) => Promise<State>): Promise<Restored> {
        const {nodes, file} = this, states = await Promise.all(nodes.map(look)), unfinished = findUnfinished(file, states);
        let lost: {regionsLost?: string} = {};
        try {
            this.id = unfinished || randomBytes(8).readBigUInt64LE() | 1n;
            if (!unfinished) {
                await file.verify();
                ({patches: this.patches, ...lost} = await movedRegions(file, this.config));
                await this.begin(0); // alone: of two restores that begin at once one is refused there, and has closed no other
                await Promise.all(nodes.slice(1).map((node) => this.begin(node)));
                this.changed = true;
                await Promise.all(nodes.map((node) => this.fill(node, states[node]!.restoreId, look)));
            }
            this.changed = true;
            await Promise.all(nodes.map(async (node) => {
                await this.end(node, Phase.SERVE);
                this.serving++;
            }));
        } catch (error) {
            if (!(error instanceof McompError))
                throw error;
            const {status, node, cause, message} = error;
            throw new McompError({status, node, cause, text: `${message}; ${this.rest}`});
        }
        return withJSON({storedBytes: this.storedBytes, zeroedBytes: this.zeroedBytes, finishedEarlierRun: unfinished !== 0n, ...lost});
    }
}
