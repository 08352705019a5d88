// SPDX-License-Identifier: Apache-2.0
// Having snapshots taken, and finding and fetching the files that nodes have.
import {stat} from "node:fs/promises";
import {basename, join} from "node:path";
import {setTimeout as sleep} from "node:timers/promises";
import type {Context} from "../base/context.js";
import {McompError} from "../base/errors.js";
import {withJSON} from "../base/json.js";
import type {CallOptions} from "../conn/call.js";
import {type Header, type PullResult, Status} from "../gen/snapshot_pb.js";
import {Exchange} from "./exchange.js";
import {headerOf, type SnapshotHeader} from "./snapshot.js";
import {SnapshotWriter} from "./writer.js";

const LOOK = 1000;    // ms between two looks whether the leader is still there
const OTHERS = 2000;  // ms for nodes that are silent, when others have answered
const MOVES_MAX = 8;  // how often another node is asked because it leads now
const MAKING = 50;    // ms between two looks whether a node has made its data of an earlier moment

/** A snapshot in the folders of some nodes. */
export interface SnapshotInfo {
    readonly name: string;
    /** Of the file; 0n: not known. */
    readonly bytes: bigint;
    /** That have it. */
    readonly nodes: readonly number[];
    /** undefined: the file is damaged. */
    readonly header: SnapshotHeader | undefined;
    /** What is wrong with it; empty: nothing that its header and trailer show. */
    readonly problem: string;
}

/** What {@link Grid.snapshots} finds. */
export interface SnapshotList {
    /** The newest first. */
    readonly files: readonly SnapshotInfo[];
    /** Why nodes did not answer. Files that only they have are missing. */
    readonly silent: readonly McompError[];
    /** `fetchSnapshot()` and `restoreSnapshot()` take any moment from then on, which the journals of all nodes have. undefined: there is none. */
    readonly pastSince: Date | undefined;
}

function toError(error: unknown): McompError {
    if (error instanceof McompError && error.status !== "CANCELLED")
        return error;
    throw error;
}

/** The snapshot processes of a grid. The time-out is how long they may be silent. */
export class Snapshots {
    constructor(private readonly context: Context, private readonly options: CallOptions, private readonly defaultMs: number) {}

    private get count(): number {
        return this.context.config.nodes.length;
    }

    /** Talk to the processes of some nodes, and leave them. */
    private async with<Value>(nodes: readonly number[], use: (...exchanges: Exchange[]) => Promise<Value>): Promise<Value> {
        const exchanges = nodes.map((node) => new Exchange(this.context, node, this.options, this.defaultMs));
        try {
            return await use(...exchanges);
        } finally {
            exchanges.forEach((exchange) => exchange.close());
        }
    }

    /** What each node answers, at least one. Those that are silent while others answer are not waited for. */
    private async askAll<Value>(ask: (exchange: Exchange) => Promise<Value>): Promise<(Value | McompError)[]> {
        const found = Array.from({length: this.count}, (_, node): Value | McompError => new McompError({status: "DEADLINE_EXCEEDED", node,
            text: `snapshot process of node ${node}: no answer within ${OTHERS} ms`}));
        return this.with([...found.keys()], async (...exchanges) => {
            let timer: NodeJS.Timeout | undefined;
            const all = Promise.all(exchanges.map(async (exchange, node) => {
                found[node] = await ask(exchange).catch(toError);
            }));
            all.catch(() => {}); // told below, or nobody waits for it any more
            await Promise.race([all, new Promise((resolve) => (timer = setTimeout(resolve, OTHERS)))]).finally(() => clearTimeout(timer));
            if (found.every((one) => one instanceof McompError))
                await all;
            return [...found];
        });
    }

    // ---- taking ----

    /** Node 0 is asked who leads, and the next one if it cannot be reached. */
    private async findLeader(): Promise<number> {
        const silent = new Map<number, McompError>();
        let answered = false;
        for (let asked = 0; asked < this.count; asked++) {
            for (let node = asked, i = 0; i < 2 && node < this.count && !silent.has(node); i++) { // the node that was asked, and then the one that it names
                const told = await this.with([node], (exchange) => exchange.ask({case: "roundQuery", value: {}}, "roundStatus")).catch(toError);
                if (told instanceof McompError) {
                    silent.set(node, told);
                } else if (told.leader === node) {
                    return node;
                } else {
                    answered = true;
                    node = told.leader;
                }
            }
        }
        const [first] = silent.values();
        if (first && !answered)
            throw first;
        throw new McompError({status: "UNAVAILABLE", node: first?.node, text: first ? "the leader cannot be reached (another node takes over after a while): "
            + first.message : "no snapshot process is leading at the moment: try again"});
    }

    /** Ask the leader, and whoever leads after it. */
    async take(): Promise<SnapshotInfo> {
        let node: number | undefined;
        for (let moves = 0; moves <= MOVES_MAX; moves++) {
            node ??= await this.findLeader();
            const taken = await this.with([node, node], (order, watch) => this.order(order, watch));
            if (typeof taken === "object")
                return taken;
            node = taken;
        }
        throw new McompError({status: "UNAVAILABLE", text: "the snapshot processes do not agree about who leads: try again"});
    }

    /** The number of a node: that one leads now. watch: tells whether a leader that takes its time is still there. */
    private async order(order: Exchange, watch: Exchange): Promise<SnapshotInfo | number> {
        const taking = order.send({case: "takeSnapshot", value: {}}, {timeoutMs: Infinity});
        taking.catch(() => {}); // told below, or nobody waits for it any more
        for (let isOver = false; !isOver;) {
            let timer: NodeJS.Timeout | undefined;
            const look = new Promise<boolean>((resolve) => (timer = setTimeout(() => resolve(false), LOOK)));
            isOver = await Promise.race([taking.then(() => true), look]).finally(() => clearTimeout(timer));
            if (!isOver)
                await watch.ask({case: "roundQuery", value: {}}, "roundStatus");
        }
        const response = await taking, {status, result} = response;
        if (status === Status.ABORTED && result.case === "takeSnapshot" && result.value.leader !== order.node)
            return result.value.leader;
        const {file: name, header} = order.judge(response, "takeSnapshot"), {file: files} = await order.ask({case: "list", value: {}}, "list");
        const bytes = files.find((one) => one.name === name)?.bytes ?? 0n;
        return withJSON({name, bytes, nodes: [order.node], header: header && headerOf(header), problem: ""});
    }

    // ---- finding ----

    async list(): Promise<SnapshotList> {
        const answers = await this.askAll((exchange) => exchange.ask({case: "list", value: {}}, "list")), files = new Map<string, SnapshotInfo>();
        const silent = answers.filter((one): one is McompError => one instanceof McompError);
        if (silent.length === answers.length)
            throw silent[0]!;
        answers.forEach((answer, node) => {
            for (const {name, bytes, header, problem} of answer instanceof McompError ? [] : answer.file) {
                const key = `${name} ${header ? "" : "damaged"}`, nodes = [...files.get(key)?.nodes ?? [], node];
                files.set(key, withJSON({name, bytes, nodes, header: header && headerOf(header), problem: header ? "" : problem || "damaged"}));
            }
        });
        const key = ({name, header}: SnapshotInfo) => `${name} ${header ? 1 : 0}`;
        const since = answers.flatMap((answer) => (answer instanceof McompError ? [] : answer.pastSinceNs));
        const pastSince = since.includes(0n) ? undefined : new Date(Math.ceil(Number(since.reduce((a, b) => (a > b ? a : b))) / 1e6));
        return withJSON({files: [...files.values()].sort((a, b) => (key(a) < key(b) ? 1 : -1)), silent, pastSince});
    }

    // ---- fetching ----

    /** The nodes that give the file, and its header. */
    private async findHolders(name: string): Promise<{nodes: number[]; header: Header}> {
        const answers = await this.askAll(async (exchange) => (await exchange.ask({case: "pullFile", value: {name, header: true}}, "pull")).header!);
        const nodes = [...answers.keys()].filter((node) => !(answers[node] instanceof McompError));
        if (nodes.length > 0)
            return {nodes, header: answers[nodes[0]!] as Header};
        const why = (answers as McompError[]).find(({status}) => status !== "NOT_FOUND");
        throw why ?? new McompError({status: "NOT_FOUND", text: `no node has a snapshot ${JSON.stringify(name)}: snapshots() lists all`});
    }

    /** Write a file that nodes have, or the data of a moment that their journals have. Returns its path. */
    async fetch(wanted: Date | string, to: string): Promise<string> {
        if (wanted instanceof Date && isNaN(wanted.getTime()))
            throw new McompError({status: "INVALID_ARGUMENT", text: "the date is invalid"});
        if (typeof wanted === "string" && (!wanted || wanted.startsWith("@") || basename(wanted) !== wanted))
            throw new McompError({status: "INVALID_ARGUMENT",
                text: `${JSON.stringify(wanted)} is not the name of a snapshot: snapshots() lists them. For an earlier moment, use a Date`});
        const {grid} = this.context.config, isFolder = await stat(to).then((found) => found.isDirectory(), () => false);
        const name = typeof wanted === "string" ? wanted : `${grid}-00000000-${wanted.toISOString().replace(/\..*|[-:]/g, "")}Z.mcsnap`;
        const path = isFolder ? join(to, name) : to;
        await (typeof wanted === "string" ? this.fetchFile(wanted, path) : this.fetchPast(`@${wanted.getTime()}000000`, path));
        return path;
    }

    /** Write a file with the chunks that `fill` gets. */
    private async write(path: string, header: Header, fill: (writer: SnapshotWriter) => Promise<void>): Promise<void> {
        const writer = await SnapshotWriter.create(path, header);
        try {
            await fill(writer);
            await writer.commit();
        } finally {
            await writer.discard();
        }
    }

    /** A node that fails is followed by the next that has the file: it may be damaged, or gone, in one place and whole in another. */
    private async fetchFile(name: string, path: string): Promise<void> {
        const {nodes, header} = await this.findHolders(name);
        await this.write(path, header, async (writer) => {
            for (let address: bigint | undefined = 0n; address !== undefined;)
                address = await this.with([nodes[0]!], (exchange) => this.pull(exchange, name, address!, writer, nodes));
        });
    }

    /** Have a node make its data of that time from its journal. Returns the header, which tells the moment that it really is. */
    private async makePast(exchange: Exchange, name: string): Promise<Header> {
        for (;;) {
            const {header} = await exchange.ask({case: "pullFile", value: {name, header: true}}, "pull");
            if (header)
                return header;
            await sleep(MAKING);
        }
    }

    /** The last moment until this time that the journals of all nodes have. Each node has its own part of it. */
    private async fetchPast(name: string, path: string): Promise<void> {
        const nodes = [...this.context.config.nodes.keys()], segmentSize = BigInt(this.context.config.segmentSize);
        for (;;) {
            const headers = await this.with(nodes, (...exchanges) => Promise.all(exchanges.map((exchange) => this.makePast(exchange, name))));
            const moment = headers.map(({cutUtcNs}) => cutUtcNs).reduce((a, b) => (a < b ? a : b)), [header] = headers;
            if (headers.some(({cutUtcNs}) => cutUtcNs !== moment)) {
                name = `@${moment}`;
                continue;
            }
            header!.pagesStored = headers.reduce((sum, {pagesStored}) => sum + pagesStored, 0n);
            await this.write(path, header!, async (writer) => {
                for (const node of nodes)
                    await this.with([node], (exchange) => this.pull(exchange, name, BigInt(node) * segmentSize, writer, [node]));
            });
            return;
        }
    }

    /** Get chunks from a node, up to its end or that of the file (undefined). */
    private async pull(exchange: Exchange, name: string, from: bigint, writer: SnapshotWriter, nodes: number[]): Promise<bigint | undefined> {
        for (let address = from; ;) {
            let part: PullResult;
            try {
                part = await exchange.ask({case: "pullFile", value: {name, address}}, "pull");
                if (part.nextOffset <= address && !part.complete)
                    throw new McompError({status: "INTERNAL", node: exchange.node, text: `node ${exchange.node} answered something other than was asked for`});
            } catch (error) {
                toError(error);
                nodes.shift();
                if (nodes.length === 0)
                    throw error;
                return address;
            }
            await writer.add(part.chunk);
            if (part.complete)
                return undefined;
            address = part.nextOffset;
        }
    }
}
