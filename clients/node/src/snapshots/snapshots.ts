// SPDX-License-Identifier: Apache-2.0
// Takes snapshots, and lists and fetches the snapshot files on the nodes.
import {stat} from "node:fs/promises";
import {basename, join} from "node:path";
import {setTimeout as sleep} from "node:timers/promises";
import type {Context} from "../base/context.js";
import {McompError} from "../base/errors.js";
import {withJSON} from "../base/json.js";
import type {CallOptions} from "../conn/call.js";
import {type Header, type PullResult, type Response, Status} from "../gen/snapshot_pb.js";
import {type Op, SnapdConnection} from "./exchange.js";
import {headerOf, type SnapshotHeader} from "./snapshot.js";
import {SnapshotWriter} from "./writer.js";

const LEADER_POLL_MS = 1000; // interval between checks that the leader is still alive
const STRAGGLER_WAIT_MS = 2000; // time to wait for unresponsive nodes if others have responded
const LEADER_CHANGES_MAX = 8; // leader changes to follow before giving up
const REBUILD_POLL_MS = 50; // interval between polls while a node rebuilds a past state

/** Tells labels from file names. The nodes check the details. */
export const isLabel = (text: string): boolean => /^([\w.-]+:)?[A-Za-z][\w-]*$/.test(text);

/** Returns the label. Errors: TypeError; INVALID_ARGUMENT for a NUL, at which the nodes would cut it. */
export function checkLabel(label: unknown): string {
    if (typeof label !== "string") throw new TypeError(`a label is a string, and not of type ${typeof label}`);
    if (label.includes("\0")) throw new McompError({status: "INVALID_ARGUMENT", text: "a label must not contain NUL"});
    return label;
}

/** A snapshot file that is stored on one or more nodes. */
export interface SnapshotInfo {
    readonly name: string;
    /** File size in bytes, or 0n if unknown. */
    readonly bytes: bigint;
    /** The nodes on whose home machines the file is. */
    readonly nodes: readonly number[];
    /** The file's header, or undefined if the file is damaged or missing. */
    readonly header: SnapshotHeader | undefined;
    /** What is wrong with the file. Empty if its header and trailer are valid. */
    readonly problem: string;
    /** Your labels for it. An administrator also sees those of users, as `USER:LABEL`. */
    readonly labels: readonly string[];
}

/** Returns an entry for each label whose file some node lacks, and which is not among `files` either. */
function findLostLabels(files: SnapshotInfo[], missing: {name: string; label: string[]}[]): SnapshotInfo[] {
    const listed = new Set(files.flatMap(({name, labels}) => [name, ...labels])),
        names = new Map(missing.flatMap(({name, label}) => label.map((one) => [one, name] as const))),
        problem = "no node that responded has this file";
    return [...names]
        .filter(([label, name]) => !listed.has(label) && !listed.has(name))
        .map(([label, name]) => withJSON({name, bytes: 0n, nodes: [], header: undefined, problem, labels: [label]}));
}

/** Result of {@link Grid.snapshots}. */
export interface SnapshotList {
    /** The files, newest first. Labeled files that no responding node has come last, with a `problem`. */
    readonly files: readonly SnapshotInfo[];
    /** One error for each node that did not respond. Files that only those nodes have are not listed. */
    readonly silent: readonly McompError[];
    /** The earliest time that the journals of all nodes cover, or undefined if there is none. `fetchSnapshot()` and
     *  `restoreSnapshot()` accept any time from then on. */
    readonly pastSince: Date | undefined;
}

function catchNodeError(error: unknown): McompError {
    if (error instanceof McompError && error.status !== "CANCELLED") return error;
    throw error;
}

/** Operations on a grid's snapshot processes. The timeout limits how long they may be unresponsive. */
export class Snapshots {
    constructor(
        private readonly context: Context,
        private readonly options: CallOptions,
        private readonly defaultMs: number,
    ) {}

    private get count(): number {
        return this.context.nodes.count;
    }

    /** Calls `use` with connections to these nodes' snapshot processes, and closes them afterwards. */
    private async withConnections<Value>(
        nodes: readonly number[],
        use: (...conns: SnapdConnection[]) => Promise<Value>,
    ): Promise<Value> {
        const conns = nodes.map((node) => new SnapdConnection(this.context, node, this.options, this.defaultMs));
        try {
            return await use(...conns);
        } finally {
            conns.forEach((conn) => conn.close());
        }
    }

    /** Sends a request to every node, and returns each result or error. Stops waiting for unresponsive nodes if another
     *  one has succeeded. */
    private async queryAll<Value>(query: (conn: SnapdConnection) => Promise<Value>): Promise<(Value | McompError)[]> {
        const found = Array.from(
            {length: this.count},
            (_, node): Value | McompError =>
                new McompError({
                    status: "DEADLINE_EXCEEDED",
                    node,
                    text: `snapshot process of node ${node}: no answer within ${STRAGGLER_WAIT_MS} ms`,
                }),
        );
        return this.withConnections([...found.keys()], async (...conns) => {
            let timer: NodeJS.Timeout | undefined;
            const all = Promise.all(
                conns.map(async (conn, node) => {
                    found[node] = await query(conn).catch(catchNodeError);
                }),
            );
            all.catch(() => {}); // the error is rethrown below, or no longer matters
            await Promise.race([
                all,
                new Promise((resolve) => (timer = setTimeout(resolve, STRAGGLER_WAIT_MS))),
            ]).finally(() => clearTimeout(timer));
            if (found.every((item) => item instanceof McompError)) await all;
            return [...found];
        });
    }

    // ---- taking ----

    /** Finds the leader by querying node 0, and then the following nodes if that fails. */
    private async findLeader(): Promise<number> {
        const failures = new Map<number, McompError>();
        let hasResponse = false;
        for (let first = 0; first < this.count; first++) {
            // query this node, then the leader that it names
            for (let node = first, i = 0; i < 2 && node < this.count && !failures.has(node); i++) {
                const status = await this.withConnections([node], (conn) =>
                    conn.request({case: "roundQuery", value: {}}, "roundStatus"),
                ).catch(catchNodeError);
                if (status instanceof McompError) {
                    failures.set(node, status);
                } else if (status.leader === node) {
                    return node;
                } else {
                    hasResponse = true;
                    node = status.leader;
                }
            }
        }
        const [first] = failures.values();
        if (first && !hasResponse) throw first;
        throw new McompError({
            status: "UNAVAILABLE",
            node: first?.node,
            text: first
                ? "the leader cannot be reached (another node takes over after a while): " + first.message
                : "no snapshot process is leading at the moment: try again",
        });
    }

    /** Asks the leader to take a snapshot, following leader changes. */
    async take(label: string | undefined): Promise<SnapshotInfo> {
        let node: number | undefined;
        for (let changes = 0; ; changes++) {
            node ??= await this.findLeader();
            const taken = await this.withConnections([node, node], (main, monitor) =>
                this.requestSnapshot(main, monitor, label, changes < LEADER_CHANGES_MAX),
            );
            if (typeof taken === "object") return taken;
            node = taken;
        }
    }

    /** Requests a snapshot on `main`, and polls `monitor` to check that a slow leader is still alive. */
    private async sendTakeSnapshot(main: SnapdConnection, monitor: SnapdConnection, op: Op): Promise<Response> {
        const taking = main.send(op, {timeoutMs: Infinity});
        taking.catch(() => {}); // the error is rethrown below, or no longer matters
        for (let isDone = false; !isDone;) {
            let timer: NodeJS.Timeout | undefined;
            const tick = new Promise<boolean>((resolve) => (timer = setTimeout(() => resolve(false), LEADER_POLL_MS)));
            isDone = await Promise.race([taking.then(() => true), tick]).finally(() => clearTimeout(timer));
            if (!isDone) await monitor.request({case: "roundQuery", value: {}}, "roundStatus");
        }
        return taking;
    }

    /** Returns the snapshot, or the leader's number if the request must be repeated there. Without `mayRetry`, the
     *  cause for that is an error. */
    private async requestSnapshot(
        main: SnapdConnection,
        monitor: SnapdConnection,
        label: string | undefined,
        mayRetry: boolean,
    ): Promise<SnapshotInfo | number> {
        const mayFailOver = mayRetry && Boolean(this.context.nodes.listed[main.node]?.config.secondSnapshotAddress);
        const op: Op =
            label === undefined ? {case: "takeSnapshot", value: {}} : {case: "takeLabeled", value: {name: label}};
        let response: Response;
        try {
            response = await this.sendTakeSnapshot(main, monitor, op);
        } catch (error) {
            if (mayFailOver && error instanceof McompError && error.status === "UNAVAILABLE") return this.findLeader();
            throw error;
        }
        const {status, result} = response;
        if (
            status !== Status.OK &&
            result.case === "takeSnapshot" &&
            (mayFailOver || (mayRetry && result.value.leader !== main.node))
        )
            return result.value.leader;
        const {file: name, header} = main.checkResult(response, "takeSnapshot"),
            {file: files} = await main.request({case: "list", value: {}}, "list");
        const bytes = files.find((item) => item.name === name)?.bytes ?? 0n;
        return withJSON({
            name,
            bytes,
            nodes: [main.node],
            header: header && headerOf(header),
            problem: "",
            labels: label ? [label] : [],
        });
    }

    // ---- labels ----

    /** Sends the request to the first node that can handle it, and returns the name of the label's file. */
    async requestLabel(kind: "resolveLabel" | "deleteLabel", name: string): Promise<string> {
        const failures: McompError[] = [];
        for (let node = 0; node < this.count; node++) {
            const result = await this.withConnections([node], (conn) =>
                conn.request({case: kind, value: {name}}, "label"),
            ).catch(catchNodeError);
            if (!(result instanceof McompError)) return result.file;
            if (!["UNAVAILABLE", "DEADLINE_EXCEEDED"].includes(result.status)) throw result;
            failures.push(result);
        }
        throw failures[0]!;
    }

    // ---- listing ----

    async list(): Promise<SnapshotList> {
        const holders: number[] = [];
        const responses = await this.queryAll(async (conn) => {
                const response = await conn.request({case: "list", value: {}}, "list");
                holders[conn.node] = conn.hostNode;
                return response;
            }),
            files = new Map<string, SnapshotInfo>();
        const failures = responses.filter((item): item is McompError => item instanceof McompError);
        if (failures.length === responses.length) throw failures[0]!;
        responses.forEach((response, node) => {
            for (const {name, bytes, header, problem, label} of response instanceof McompError ? [] : response.file) {
                const key = `${name} ${header ? "" : "damaged"}`,
                    nodes = [...new Set(files.get(key)?.nodes).add(holders[node]!)].sort((a, b) => a - b);
                files.set(
                    key,
                    withJSON({
                        name,
                        bytes,
                        nodes,
                        header: header && headerOf(header),
                        problem: header ? "" : problem || "damaged",
                        labels: [...new Set([...label, ...(files.get(key)?.labels ?? [])])].sort(),
                    }),
                );
            }
        });
        const key = ({name, header}: SnapshotInfo) => `${name} ${header ? 1 : 0}`;
        const sorted = [...files.values()].sort((a, b) => (key(a) < key(b) ? 1 : -1));
        const missing = responses.flatMap((response) => (response instanceof McompError ? [] : response.missing));
        const since = responses.flatMap((response) => (response instanceof McompError ? [] : response.pastSinceNs));
        const pastSince = since.includes(0n)
            ? undefined
            : new Date(Math.ceil(Number(since.reduce((a, b) => (a > b ? a : b))) / 1e6));
        return withJSON({files: [...sorted, ...findLostLabels(sorted, missing)], silent: failures, pastSince});
    }

    // ---- fetching ----

    /** Returns the nodes that can serve the file, and its header. */
    private async findHolders(name: string): Promise<{nodes: number[]; header: Header}> {
        const responses = await this.queryAll((conn) =>
            conn.request({case: "pullFile", value: {name, header: true}}, "pull"),
        );
        const nodes = [...responses.keys()].filter((node) => !(responses[node] instanceof McompError));
        if (nodes.length > 0) {
            const {header, warning} = responses[nodes[0]!] as PullResult;
            if (warning) process.emitWarning(`mcomp: ${warning}`);
            return {nodes, header: header!};
        }
        const error = (responses as McompError[]).find(({status}) => status !== "NOT_FOUND");
        throw (
            error ??
            new McompError({
                status: "NOT_FOUND",
                text: `no node has a snapshot ${JSON.stringify(name)}: snapshots() lists all`,
            })
        );
    }

    /** Downloads a snapshot file by name or label, or the state at a past time from the journals. Returns the path written. */
    async fetch(source: Date | string, to: string): Promise<string> {
        if (typeof source === "string" && isLabel(source)) source = await this.requestLabel("resolveLabel", source);
        if (source instanceof Date && isNaN(source.getTime()))
            throw new McompError({status: "INVALID_ARGUMENT", text: "the date is invalid"});
        if (typeof source === "string" && (!source || source.startsWith("@") || basename(source) !== source))
            throw new McompError({
                status: "INVALID_ARGUMENT",
                text: `${JSON.stringify(source)} is not the name of a snapshot: snapshots() lists them. For an earlier moment, use a Date`,
            });
        const {grid} = this.context.config,
            isDirectory = await stat(to).then(
                (found) => found.isDirectory(),
                () => false,
            );
        const name =
            typeof source === "string"
                ? source
                : `${grid}-00000000-${source.toISOString().replace(/\..*|[-:]/g, "")}Z.mcsnap`;
        const path = isDirectory ? join(to, name) : to;
        await (typeof source === "string"
            ? this.fetchFile(source, path)
            : this.fetchPast(`@${source.getTime()}000000`, path));
        return path;
    }

    /** Creates a snapshot file from the chunks that `fill` adds. */
    private async write(path: string, header: Header, fill: (writer: SnapshotWriter) => Promise<void>): Promise<void> {
        const writer = await SnapshotWriter.create(path, header);
        try {
            await fill(writer);
            await writer.commit();
        } finally {
            await writer.discard();
        }
    }

    /** Downloads a file. If a node fails, continues with the next one that has the file, whose copy may be intact. */
    private async fetchFile(name: string, path: string): Promise<void> {
        const {nodes, header} = await this.findHolders(name);
        await this.write(path, header, async (writer) => {
            for (let address: bigint | undefined = 0n; address !== undefined;)
                address = await this.withConnections([nodes[0]!], (conn) =>
                    this.pull(conn, name, address!, writer, nodes),
                );
        });
    }

    /** Has a node rebuild its state at a past time from its journal. Returns the header, which gives the exact time. */
    private async rebuildPast(conn: SnapdConnection, name: string): Promise<Header> {
        for (;;) {
            const {header} = await conn.request({case: "pullFile", value: {name, header: true}}, "pull");
            if (header) return header;
            await sleep(REBUILD_POLL_MS);
        }
    }

    /** Downloads the latest state at or before the given time that all journals cover. Each node supplies its own
     *  segment. */
    private async fetchPast(name: string, path: string): Promise<void> {
        const nodes = [...Array(this.count).keys()];
        for (;;) {
            const headers = await this.withConnections(nodes, (...conns) =>
                Promise.all(conns.map((conn) => this.rebuildPast(conn, name))),
            );
            const cutNs = headers.map(({cutUtcNs}) => cutUtcNs).reduce((a, b) => (a < b ? a : b)),
                [header] = headers;
            if (headers.some(({cutUtcNs}) => cutUtcNs !== cutNs)) {
                name = `@${cutNs}`;
                continue;
            }
            if (header!.nodes > nodes.length)
                throw new McompError({
                    status: "UNAVAILABLE",
                    text: `the grid has ${header!.nodes} nodes, and no server has said where the added ones are: try again when one is up`,
                });
            header!.pagesStored = headers.reduce((sum, {pagesStored}) => sum + pagesStored, 0n);
            await this.write(path, header!, async (writer) => {
                for (const node of nodes)
                    await this.withConnections([node], (conn) => this.pullPast(conn, name, cutNs, writer));
            });
            return;
        }
    }

    /** Copies a node's past state. A node drops a state that nobody has read for a while, so it may have to rebuild it
     *  again. */
    private async pullPast(conn: SnapdConnection, name: string, cutNs: bigint, writer: SnapshotWriter): Promise<void> {
        const {node} = conn;
        for (
            let address: bigint | undefined = BigInt(node) * BigInt(this.context.config.segmentSize);
            address !== undefined;
        ) {
            if ((await this.rebuildPast(conn, name)).cutUtcNs !== cutNs)
                throw new McompError({
                    status: "UNAVAILABLE",
                    node,
                    text: `the journal of node ${node} now gives another moment for this time: try again`,
                });
            address = await this.pull(conn, name, address, writer, [node], cutNs);
        }
    }

    /** Copies chunks from a node. Returns undefined at the end of the file. Returns the address to resume at if the
     *  node has to rebuild a past state first, has rebuilt the state of a time other than `cutNs`, or fails. A node
     *  that fails is also removed from `nodes`. */
    private async pull(
        conn: SnapdConnection,
        name: string,
        from: bigint,
        writer: SnapshotWriter,
        nodes: number[],
        cutNs?: bigint,
    ): Promise<bigint | undefined> {
        for (let address = from; ;) {
            let part: PullResult;
            try {
                part = await conn.request({case: "pullFile", value: {name, address}}, "pull");
                if (cutNs !== undefined && (part.madePercent || (part.header && part.header.cutUtcNs !== cutNs)))
                    return address;
                if (part.nextOffset <= address && !part.complete)
                    throw new McompError({
                        status: "INTERNAL",
                        node: conn.node,
                        text: `node ${conn.node} answered something other than was asked for`,
                    });
            } catch (error) {
                catchNodeError(error);
                nodes.shift();
                if (nodes.length === 0) throw error;
                return address;
            }
            await writer.add(part.chunk);
            if (part.complete) return undefined;
            address = part.nextOffset;
        }
    }
}
