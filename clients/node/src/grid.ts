// SPDX-License-Identifier: Apache-2.0
// An open grid: the calls that users make.
import {EventEmitter} from "node:events";
import {mkdtemp, rm} from "node:fs/promises";
import {basename, join} from "node:path";
import type {Readable, Writable} from "node:stream";
import {type CallOptions, checkTimeout, PlainCall} from "./conn/call.js";
import {describe} from "./base/arguments.js";
import {TimedList} from "./base/clock.js";
import {type GridConfig, loadConfig, parseSize} from "./base/config.js";
import {Connection} from "./conn/connection.js";
import {type Context, hold, letGo, now} from "./base/context.js";
import type {RegionInfo} from "./regions/directory.js";
import {Dictionary, type DictionaryOptions, type Key, Limiter, type LimiterOptions} from "./structures/dictionary.js";
import {discover, provisionalConfig} from "./conn/discover.js";
import {DictionaryStore} from "./structures/entries.js";
import {refreshNodes} from "./conn/growth.js";
import {Epochs} from "./base/epochs.js";
import {McompError, type StatusName} from "./base/errors.js";
import type {Op, ResultKind, ResultOf} from "./wire/frame.js";
import type {StatusResult} from "./gen/mcomp_pb.js";
import type {GridAccess} from "./structures/access.js";
import {type ConnectionInfo, operationName, publishConnectionEvent} from "./base/hooks.js";
import {Queue} from "./structures/jobs.js";
import {type QueueOptions, QueueStore} from "./structures/queue_store.js";
import {jobsInGracePeriod, Worker, type WorkerOptions} from "./structures/worker.js";
import {withJSON} from "./base/json.js";
import {releaseJobs} from "./structures/leases.js";
import {List} from "./base/lists.js";
import {Log, type LogOptions, LogStore} from "./structures/logs.js";
import {checkLockAddress, decodeLockState, encodeLockName, type Lock, lockByNameAddress,
    type LockOptions, Locks, type LockState, mayBeLockName} from "./data/locks.js";
import {checkMapRequest, decodeDiagnosis, decodePrepared, decodeStats, decodeWriteMap, type Diagnosis, type Fields, fieldsOf, type OperationStats,
    type PreparedTransaction, type WriteMap} from "./data/stats.js";
import {MessagePiece, type MultiPart, MultiPiece, ReadPiece, WritePiece} from "./conn/piece.js";
import {NodeTable} from "./conn/endpoints.js";
import {growRegion} from "./structures/placement.js";
import {Plan} from "./txn/plan.js";
import {isConfigAbsent, openDefaultGrid} from "./base/default_grid.js";
import {largeTempDirectory} from "./base/platform.js";
import {listWithFullNames} from "./regions/full_names.js";
import type {Region} from "./regions/region.js";
import {type NewRegion, Regions} from "./regions/regions.js";
import {RegionService} from "./regions/service.js";
import {checkFit, hasSameShape, Restore, type Restored} from "./snapshots/restore.js";
import {type CommitOptions, Run} from "./txn/run.js";
import {type Certificates, Identity} from "./conn/tls.js";
import {SnapshotFile} from "./snapshots/snapshot.js";
import {type JobSpec, makeJobSpec, type RestoreOptions, runJob} from "./snapshots/restore_job.js";
import {checkLabel, isLabel, type SnapshotInfo, type SnapshotList, Snapshots} from "./snapshots/snapshots.js";
import {checkRange, checkWord, findOverlap, type Integer, nodeOf, splitRange, toBigInt, toLength, toWord, WORD_BYTES} from "./base/split.js";
import {checkSpelling} from "./base/strict_names.js";
import {readStream, writeStream} from "./data/streams.js";
import {checkBytes, Transaction, wordBytes} from "./data/transaction.js";
import {LineLocks} from "./txn/line_locks.js";
import {type CertificateFiles, type ConnectionString, findUrl, isUrl, parseUrl} from "./base/url.js";
import {Watch, Watches} from "./data/watch.js";
import {callOptions, Retries, withDeadline} from "./conn/retries.js";
import {Windows} from "./conn/window.js";
import {checkOptions, OPTIONS} from "./base/options.js";

/** How to open a grid. */
export interface GridOptions extends Certificates {
    /** Path of the mcomp.cfg, or a connection string such as "mcomp://192.0.2.1:7100/GRID?timeout=5s", or what {@link loadConfig} or {@link parseConfig}
     *  returned. Default: the connection string in `$MCOMP_URL`, else `$MCOMP_CONFIG`, else `./mcomp.cfg`, else `/etc/mcomp/mcomp.cfg`, else
     *  `mcomp://127.0.0.1:7100`, where `mcomp dev` listens. */
    config?: string | GridConfig | undefined;
    /** Milliseconds of calls that do not say otherwise; Infinity: no limit. Default 10000. */
    timeoutMs?: number | undefined;
    /** Milliseconds of one attempt to connect. Default 2000. */
    connectTimeoutMs?: number | undefined;
    /** Appears in the servers' logs, where the default is "mcomp-node", and in `mcomp clients`, where it is the name of the running script. */
    clientName?: string | undefined;
    /** A node that has lost its memory since this grid first reached it, and so all that was written there, is refused with FAILED_PRECONDITION. Default: it
     *  is used, with its zeros. */
    sameMemory?: boolean | undefined;
    /** {@link Grid.write}, {@link Region.write}, and {@link Grid.multi} without reads, send again what was not answered when a connection is lost. What others
     *  wrote there in the meantime is then overwritten, so use it for bytes that only you write. {@link Grid.writeAtomic} needs no such option.
     *  Default: they fail. */
    retryWrites?: boolean | undefined;
    /** Pass false to allow writes by address inside dictionaries, queues and logs. */
    protectStructures?: boolean | undefined;
    /** Pass false to allow names that can reach the data of another name, such as stored spellings. */
    strictNames?: boolean | undefined;
    /** Values and keys that would come back changed are refused, such as NaN within an object, a Map, or text with an unpaired surrogate. Pass false to
     *  convert them as JSON.stringify() and Buffer.from() do. */
    strictValues?: boolean | undefined;
    /** Milliseconds to wait for a grid that is down when it is opened by address, in addition to the timeout. Infinity waits until it is up. Default 0. */
    waitMs?: number | undefined;
}

/** Bytes to be read by {@link Grid.multi}. */
export interface ReadRange {
    readonly address: Integer;
    readonly length: Integer;
}

/** Bytes to be written by {@link Grid.multi}. */
export interface WriteRange {
    readonly address: Integer;
    readonly data: Uint8Array;
}

/** What compare-and-swap found. */
export interface SwapResult {
    /** The value was the expected one, and is replaced. */
    readonly swapped: boolean;
    /** The value that was there. */
    readonly found: bigint;
}

/** A 64-bit little-endian integer for {@link Grid.mcas}. */
export interface McasWord {
    readonly address: Integer;
    readonly expected: Integer;
    readonly desired: Integer;
}

/** State of a node as it tells it: message StatusResult of mcomp.proto. */
export type NodeStatus = Fields<StatusResult> & {
    /** Measured by this call, milliseconds. */
    readonly roundTripMs: number;
};

/** What a {@link Grid} tells its listeners. */
export interface GridEvents {
    /** A connection to a node can be used. */
    connected(connection: ConnectionInfo): void;
    /** One was lost, or could not be made; it is tried again when a call needs it. */
    disconnected(connection: ConnectionInfo): void;
}

const TIMEOUT = 10000, CONNECT_TIMEOUT = 2000; // ms
const LOCK_LOOKUP_MIN_MS = 500; // a very short wait must still find the lock
const LOCK_BYTES = 64;   // of its region: a whole line, so that no transaction meets it by chance
const LOCK_ALIGNMENT = 128n; // marks a lock's region that is not bound to a node
const LOCK_LOOK = 10000; // ms: that a node waits before it says that nothing has changed
const CLOSE_TIME = 1000; // ms: that close() waits for nodes to acknowledge transactions which are decided

/** The memory of N machines as one flat array of bytes. Addresses and 64-bit values are bigints; numbers do, too, as long as they are safe integers.
 *
 *  **Atomic** is what goes to one node in one request: a range that lies on one node and is at most `config.maxMessage` bytes long. Longer ones are split, all
 *  pieces under way at once; each is atomic, the whole is not. Such calls under way at the same time are concurrent: who needs an order awaits the first
 *  before making the second. {@link transaction} and what ends in `Atomic` are atomic on any number of nodes.
 *
 *  **Memory** that is given to a call is the caller's again when its promise has settled, whatever became of it. When it is taken away before, by
 *  postMessage() or because an ArrayBuffer shrinks, the call fails with INVALID_ARGUMENT if it still needs it; `ranges` says what was done by then.
 *
 *  **Lost connections** are made again with back-off. Within the time-out of a call, reads, adds, compare-and-swaps and transactions go on by themselves, and
 *  take effect once. Writes, and several ranges in one call if one is written, that were sent and not answered are reported as unknown, and not
 *  repeated unless `retryWrites` asks for that; {@link writeAtomic} is.
 *
 *  All calls fail with {@link McompError}; its text has the statuses that all of them share. There is one connection to each node that is used; they do
 *  not keep the process alive, calls under way do. */
export class Grid extends EventEmitter {
    /** Bytes of the initial nodes, k·N. It does not change when nodes are added; see {@link totalSize}. */
    readonly size: bigint;
    readonly #options: GridOptions; // hidden from whoever logs a grid: they may have a private key
    readonly #files: CertificateFiles;
    private readonly context: Context;
    private readonly conns: Connection[] = [];
    private readonly watches: Watches;
    private readonly locks: Locks;
    private readonly timeoutMs: number;
    private closing: Promise<void> | undefined;
    private isClosed = false;

    private constructor(
        /** Name of the grid, its nodes, bytes of each. */
        readonly config: GridConfig, options: GridOptions, files: CertificateFiles = {}) {
        const {timeoutMs = TIMEOUT, connectTimeoutMs = CONNECT_TIMEOUT, clientName = "mcomp-node", sameMemory, retryWrites = false,
            strictValues, protectStructures, strictNames, ...certificates} = options;
        super();
        this.#options = options;
        this.#files = files;
        this.size = config.segmentSize * BigInt(config.nodes.length);
        this.timeoutMs = checkTimeout(timeoutMs);
        const nodes = new NodeTable(config);
        const calls: Context["calls"] = new TimedList(() => this.context.windows.exemptBlockedTime());
        this.context = {
            config, isKnown: config.segmentSize > 0n, clientName, program: options.clientName ?? basename(process.argv[1] ?? process.argv0),
            identity: Identity.of(config, certificates, files),
            connectTimeoutMs: checkTimeout(connectTimeoutMs, "connectTimeoutMs"), firstMemory: sameMemory ? new Map() : undefined, retryWrites,
            segmentSize: config.segmentSize, initialSize: this.size, epochs: new Epochs(), calls, attempts: new List(),
            windows: new Windows(calls),
            turns: new LineLocks(), throttles: new Map(), nodes,
            strictValues: Boolean(strictValues ?? true), protectStructures: Boolean(protectStructures ?? true),
            strictNames: Boolean(strictNames ?? true),
            get size() {
                return nodes.addressLimit;
            },
            onConnection: (node, why, address) => config.segmentSize > 0n
                && publishConnectionEvent(config, node, address, why, (event, info) => this.emit(event as keyof GridEvents, info)),
            conn: (node) => (this.conns[node] ??= new Connection(this.context, node)),
        };
        this.watches = new Watches(this.context);
        this.locks = new Locks(this.context, () => this.checkOpen());
    }

    /** Read the configuration and make a handle; connections are made when first needed, but with a connection string at once. A path, a connection string,
     *  or a configuration may stand in place of the options.
     *  Errors: McompError INVALID_ARGUMENT with file, line and remedy; NOT_FOUND when there is no such file; UNAUTHENTICATED when the grid is secured and
     *  there is no valid certificate. */
    static open(given?: GridOptions | string | GridConfig): Promise<Grid>;
    static async open(given: GridOptions | string | GridConfig = {}, misplaced?: unknown): Promise<Grid> {
        if (typeof misplaced === "object" && misplaced !== null)
            throw new TypeError("Grid.open() has no second argument: pass one object, as in Grid.open({config, timeoutMs})");
        const options = typeof given === "string" || "segmentSize" in given ? {config: given} : given, {config} = options;
        checkOptions("Grid.open", options, OPTIONS.open);
        const url = findUrl(config);
        if (url)
            return Grid.learn(url, options);
        if (config === undefined && isConfigAbsent())
            return openDefaultGrid((defaultUrl) => Grid.learn(defaultUrl, options));
        return new Grid(typeof config === "object" ? config : await loadConfig(config), options);
    }

    /** A grid without a mcomp.cfg, by the address of one of its nodes, as in "192.0.2.1:7100". The node tells name and size of the grid, and where all
     *  nodes are. If this machine cannot reach them there, as through a tunnel, give the addresses of all nodes. Several addresses are asked
     *  together, and the first answer counts. A secured grid needs `ca`, `cert` and `key`, or `$MCOMP_CA`, `$MCOMP_CERT` and `$MCOMP_KEY`. A connection
     *  string may stand in place of the addresses.
     *  Errors: UNAVAILABLE, UNAUTHENTICATED, INVALID_ARGUMENT. */
    static async connect(addresses: string | readonly string[], options: Omit<GridOptions, "config"> = {}): Promise<Grid> {
        checkOptions("connect", options, OPTIONS.connect);
        const given = [addresses].flat();
        return Grid.learn(given.length === 1 && isUrl(given[0]) ? parseUrl(given[0]) : {addresses: given, options: {}, files: {}}, options);
    }

    /** Ask the nodes for the rest. */
    private static async learn(url: ConnectionString, given: GridOptions): Promise<Grid> {
        const {timeoutMs, connectTimeoutMs, clientName} = url.options;
        const options = {...given, timeoutMs: given.timeoutMs ?? timeoutMs, connectTimeoutMs: given.connectTimeoutMs ?? connectTimeoutMs,
            clientName: given.clientName ?? clientName};
        const {waitMs = 0} = given;
        if (typeof waitMs !== "number" || !(waitMs >= 0))
            throw new RangeError(`waitMs = ${waitMs} is not a valid duration: use milliseconds from 0 on`);
        const asking = new Grid(provisionalConfig(url), options, url.files);
        try {
            const grid = new Grid(await discover(asking.context, asking.timeoutMs + waitMs), options, url.files), {nodes} = grid.context;
            nodes.recordGrowth(nodes.listed.length); // discovery lists only nodes that have joined
            return grid;
        } finally {
            await asking.close();
        }
    }

    override on<Event extends keyof GridEvents>(event: Event, listener: GridEvents[Event]): this {
        return super.on(event, listener);
    }

    override once<Event extends keyof GridEvents>(event: Event, listener: GridEvents[Event]): this {
        return super.once(event, listener);
    }

    /** The number of nodes, including the added ones that are known to have joined. For the current value, call {@link refreshNodes} first. */
    get totalNodes(): number {
        return this.context.nodes.count;
    }

    /** Bytes of {@link totalNodes} nodes. */
    get totalSize(): bigint {
        return this.config.segmentSize * BigInt(this.totalNodes);
    }

    /** Ask the grid which nodes have been added, and return {@link totalNodes}. Regions and structures do this themselves. Call it before using raw addresses
     *  on a node that the configuration does not list. */
    async refreshNodes(options: CallOptions = {}): Promise<number> {
        checkOptions("refreshNodes", options);
        this.checkOpen();
        await refreshNodes(this.context, options, this.timeoutMs);
        return this.totalNodes;
    }

    private checkOpen(): void {
        if (this.isClosed)
            throw new McompError({status: "CANCELLED", text: "the grid was closed: open it again"});
    }

    private begin(operation: string, ranges: readonly {address: bigint; length: number}[], options: CallOptions): PlainCall {
        this.checkOpen();
        return new PlainCall(this.context, options, this.timeoutMs, ranges, operation);
    }

    /** @internal epochs: of the region that it lies in. If a node has another, nothing is done there, and it fails with ABORTED. */
    transfer(Kind: typeof ReadPiece | typeof WritePiece, address: Integer, data: Uint8Array, options: CallOptions, epochs?: Epochs): Promise<void> {
        const from = toBigInt(address, "address");
        const call = this.begin(Kind === ReadPiece ? "read" : "write", [{address: from, length: checkBytes(data).length}], options);
        for (const {node, address: at, length, offset} of splitRange(this.context, from, data.length))
            call.add(node, new Kind(call, at, data.subarray(offset, offset + length), offset, epochs));
        return call.run();
    }

    /** Read bytes [address, address + length). */
    async read(address: Integer, length: Integer, options: CallOptions = {}): Promise<Buffer> {
        checkOptions("read", options);
        const bytes = toLength(length);
        checkRange(this.context, toBigInt(address, "address"), bytes); // before there is memory for them
        const target = Buffer.allocUnsafe(bytes);
        await this.transfer(ReadPiece, address, target, options);
        return target;
    }

    /** Read as many bytes as target has, into it. Its content is undefined if that fails. */
    async readInto(address: Integer, target: Uint8Array, options: CallOptions = {}): Promise<void> {
        checkOptions("readInto", options);
        await this.transfer(ReadPiece, address, target, options);
    }

    /** Write data to [address, address + its length). When it succeeds all bytes are in the segments, and survive the death of the servers' processes. */
    async write(address: Integer, data: Uint8Array, options: CallOptions = {}): Promise<void> {
        checkOptions("write", options);
        await this.transfer(WritePiece, address, data, options);
    }

    /** Several ranges in one call: one request for each node as far as maxMessage and 1024 ranges allow. What goes in one request is one atomic operation on
     *  its node: its reads show the state before its writes. Returns what was read, in the order of the reads.
     *  Errors: INVALID_ARGUMENT when two written ranges overlap. */
    async multi(ranges: readonly (ReadRange | WriteRange)[], options: CallOptions = {}): Promise<Buffer[]> {
        checkOptions("multi", options);
        const reads: Buffer[] = [], parts = new Map<number, MultiPart[]>();
        const all = ranges.map((range, i) => {
            const data = "data" in range ? checkBytes(range.data) : undefined, length = "data" in range ? range.data.length : toLength(range.length);
            const address = toBigInt(range.address, "address");
            checkRange(this.context, address, length, `range ${i}: `);
            return {address, length, data};
        });
        const overlap = findOverlap(all.filter((range) => range.data));
        if (overlap !== undefined)
            throw new McompError({status: "INVALID_ARGUMENT", text: `written ranges overlap at 0x${overlap.toString(16)}`,
                ranges: all.map(({address, length}) => ({address, length: BigInt(length), outcome: "notDone"}))});
        const call = this.begin("multi", all, options);
        let at = 0;
        for (const {address, length, data} of all) {
            const bytes = data ?? reads[reads.push(Buffer.allocUnsafe(length)) - 1]!;
            for (const {node, address: from, length: here, offset} of splitRange(this.context, address, length)) {
                const list = parts.getOrInsert(node, []);
                list.push({write: data !== undefined, address: from, length: here, bytes: bytes.subarray(offset, offset + here), at: at + offset});
            }
            at += length;
        }
        for (const [node, list] of parts)
            call.add(node, new MultiPiece(call, list));
        await call.run();
        return reads;
    }

    /** The address of a word that is to be changed. */
    private wordAt(address: Integer): bigint {
        const at = toBigInt(address, "address");
        checkWord(this.context, at);
        this.checkOpen();
        return at;
    }

    /** Add delta, modulo 2^64, to the unsigned 64-bit little-endian integer at address, atomically and once. Returns the value before. The word need not be
     *  aligned, but lies on one node. Errors: INVALID_ARGUMENT if it does not; `isOutcomeUnknown` tells whether it may have been done. */
    async fetchAdd(address: Integer, delta: Integer, options: CallOptions = {}): Promise<bigint> {
        checkOptions("fetchAdd", options, OPTIONS.commit);
        const word = toWord(delta, "delta"), plan = new Plan({adds: [{address: this.wordAt(address), length: WORD_BYTES, delta: word}]}, this.context);
        await new Run(this.context, plan, options, this.timeoutMs, true, "fetch_add").run();
        return plan.befores[0]!;
    }

    /** If the 64-bit little-endian integer at address equals expected, store desired, atomically and once. Errors: as {@link fetchAdd}. */
    async compareAndSwap(address: Integer, expected: Integer, desired: Integer, options: CallOptions = {}): Promise<SwapResult> {
        checkOptions("compareAndSwap", options, OPTIONS.commit);
        const before = toWord(expected, "expected"), after = toWord(desired, "desired"), at = this.wordAt(address);
        const plan = new Plan({compares: [{address: at, length: WORD_BYTES, expected: wordBytes(before)}],
            writes: [{address: at, length: WORD_BYTES, data: wordBytes(after)}]}, this.context);
        const committed = await new Run(this.context, plan, options, this.timeoutMs, true, "compare_and_swap").run();
        return {swapped: committed, found: committed ? before : plan.compares()[0]!.found!.readBigUInt64LE()};
    }

    /** An empty transaction. Sends nothing. */
    transaction(): Transaction {
        this.checkOpen();
        return new Transaction(this.context, this.timeoutMs);
    }

    /** Read a range as it was at one instant, on however many nodes it lies. Errors: as {@link Transaction.commit}. */
    async readAtomic(address: Integer, length: Integer, options: CommitOptions = {}): Promise<Buffer> {
        const result = await this.transaction().read(address, length).commit(options);
        return (result as typeof result & {committed: true}).reads[0]!;
    }

    /** Write a range at one instant, on however many nodes it lies. It is repeated when a connection is lost, and takes effect once.
     *  Errors: as {@link Transaction.commit}. */
    async writeAtomic(address: Integer, data: Uint8Array, options: CommitOptions = {}): Promise<void> {
        await this.transaction().write(address, data).commit(options);
    }

    /** Multi-word compare-and-swap: if each word has its expected value, store all desired ones, at one instant, on any nodes. Returns whether it did. The
     *  words must not overlap. Errors: as {@link Transaction.commit}. */
    async mcas(words: readonly McasWord[], options: CommitOptions = {}): Promise<boolean> {
        const transaction = this.transaction();
        for (const {address, expected, desired} of words) {
            checkWord(this.context, toBigInt(address, "address"));
            transaction.compareWord(address, expected).writeWord(address, desired);
        }
        return (await transaction.commit(options)).committed;
    }

    /** Ask a node something that changes nothing. take: undefined if the answer makes no sense. conn: default that of all calls. */
    private async ask<Kind extends ResultKind, Value>(node: number, op: Op, kind: Kind, take: (result: ResultOf<Kind>) => Value | undefined,
        options: CommitOptions, conn?: Connection): Promise<{value: Value; roundTripMs: number}> {
        const call = this.begin(operationName(op!.case!), [], options);
        let value: Value | undefined, end = 0;
        const {listed} = this.context.nodes;
        if (!listed[node])
            throw new McompError({status: "OUT_OF_RANGE", text: `there is no node ${node}: the grid has ${listed.length}, numbered from 0`});
        const piece = new MessagePiece(call, op, (result) => {
            value = result.case === kind ? take(result.value as ResultOf<Kind>) : undefined;
            end = now();
            return value !== undefined;
        }, options.epochs);
        piece.conn = conn;
        call.isBounded = !conn && !(op!.value as {waitMs?: number}).waitMs;
        call.add(node, piece);
        await call.run();
        return {value: value!, roundTripMs: end - piece.sentAt};
    }

    /** Ask a node for its state. Errors: OUT_OF_RANGE if there is no such node. */
    async nodeStatus(node: number, options: CallOptions = {}): Promise<NodeStatus> {
        checkOptions("nodeStatus", options);
        const {value, roundTripMs} = await this.ask(node, {case: "status", value: {}}, "nodeStatus", fieldsOf, options);
        return withJSON({...value, roundTripMs});
    }

    /** What a node's server has done since it started, and how long that took. Errors: as {@link nodeStatus}. */
    async nodeStats(node: number, options: CallOptions = {}): Promise<OperationStats[]> {
        checkOptions("nodeStats", options);
        return (await this.ask(node, {case: "stats", value: {}}, "stats", decodeStats, options)).value;
    }

    /** What usually goes wrong, as a node sees it. It tries to reach all others, and needs a second for that if one is away. Errors: as {@link nodeStatus}. */
    async nodeDiagnose(node: number, options: CallOptions = {}): Promise<Diagnosis> {
        checkOptions("nodeDiagnose", options);
        return (await this.ask(node, {case: "diagnose", value: {}}, "diagnose", decodeDiagnosis, options)).value;
    }

    /** The transactions that a node has prepared and that are not decided there, the oldest 100. Errors: as {@link nodeStatus}. */
    async nodePrepared(node: number, options: CallOptions = {}): Promise<PreparedTransaction[]> {
        checkOptions("nodePrepared", options);
        return (await this.ask(node, {case: "listTransactions", value: {}}, "listTransactions", decodePrepared, options)).value;
    }

    /** Which memory was written to, when and how often: a cell for each `cellBytes` bytes of a range on one node. All three are multiples of 4096.
     *  sinceRound: of a snapshot, from which `pagesChanged` counts; 0: ever. Errors: INVALID_ARGUMENT, OUT_OF_RANGE. */
    async map(address: Integer, length: Integer, cellBytes: Integer, options: CallOptions & {sinceRound?: number | undefined} = {}):
        Promise<WriteMap> {
        checkOptions("map", options, OPTIONS.map);
        const {sinceRound = 0} = options;
        const {node, ...wanted} = checkMapRequest(this.context, address, length, cellBytes), count = Number((wanted.length - 1n) / wanted.cellBytes) + 1;
        return (await this.ask(node, {case: "map", value: {...wanted, sinceRound}}, "map", (result) => decodeWriteMap(result, count), options)).value;
    }

    /** Follow a range of up to 16 MiB, on however many nodes, as long as the loop runs:
     *
     *  ```ts
     *  for await (const change of grid.watch(4096n, 8, {signal})) {
     *      if (change.kind === "bytes")
     *          console.log(change.address, change.before, change.after);
     *  }
     *  ```
     *
     *  Sends nothing before the first {@link Watch.next}. Changes that are closer together than 200 ms may be told as one; one that is undone within that
     *  time may not be told. Nothing piles up while the loop is busy, and watching does not slow writers. Nodes that are lost end nothing: it goes on when
     *  they are back, whatever happened to their memory. Connections are not shared with other calls.
     *
     *  timeoutMs: a node that does not answer for so long is `lost`. Default 3000.
     *  Errors: OUT_OF_RANGE, INVALID_ARGUMENT. The loop ends with CANCELLED by its signal or the end of the grid, and with what does not pass by itself, such
     *  as PERMISSION_DENIED. */
    watch(address: Integer, length: Integer, options: CallOptions = {}): Watch {
        checkOptions("watch", options);
        this.checkOpen();
        return new Watch(this.context, this.watches, toBigInt(address, "address"), toLength(length), options);
    }

    /** @internal For {@link Region.watch}. */
    watchRegion(region: Region, address: bigint, length: Integer, options: CallOptions): Watch {
        this.checkOpen();
        return new Watch(this.context, this.watches, address, toLength(length), options, region);
    }

    /** Take a lock, and wait in line for it. It frees itself when its holder is gone: a second after its process was killed, or when its lease is over if its
     *  machine was cut off, or its event loop stood still for so long.
     *
     *  ```ts
     *  const lock = await grid.lock("billing");
     *  try {
     *      await grid.transaction().fence(lock).add(total, 5).commit();
     *  } finally {
     *      lock.release();
     *  }
     *  ```
     *
     *  place: as for {@link findLock}. Having a lock does not keep the process alive; waiting for one does.
     *  Errors: DEADLINE_EXCEEDED when others have it all the time; INVALID_ARGUMENT; TypeError for a number. */
    async lock(place: string, options: LockOptions = {}): Promise<Lock> {
        checkOptions("lock", options, OPTIONS.lock);
        this.checkLockName(place);
        return this.acquire(place, options);
    }

    /** Like {@link lock}, for the 8 bytes at an address that is a multiple of 8. The lock overwrites them. */
    async lockAt(address: Integer, options: LockOptions = {}): Promise<Lock> {
        checkOptions("lockAt", options, OPTIONS.lock);
        return this.acquire(checkLockAddress(this.context, address), options);
    }

    private checkLockName(place: unknown): void {
        if (typeof place !== "string")
            throw new TypeError(`the name of a lock is ${describe(place)}: pass a string, such as "order:4096". `
                + "For the lock at an address, use lockAt() or watchLockAt()");
        checkSpelling(this.context, place, "lock");
    }

    /** Acquires the lock with this name, or at this address. */
    private async acquire(place: string | bigint, options: LockOptions): Promise<Lock> {
        const {signal, timeoutMs: totalMs = Infinity} = options, retries = new Retries(this.context, withDeadline(options, Infinity), Infinity);
        const lookupMs = Math.min(this.timeoutMs, Math.max(totalMs, LOCK_LOOKUP_MIN_MS));
        for (let {timeoutMs} = options, needsRegion = false; ;) {
            const isResolved = typeof place === "bigint" || (mayBeLockName(place) && !needsRegion);
            const target = isResolved ? place : await this.findLock(place, {timeoutMs: lookupMs, signal}), begun = now();
            this.checkOpen();
            try {
                const lock = await this.locks.acquire(target, {...options, timeoutMs}, lookupMs);
                if (lock)
                    return lock;
                needsRegion = true;
            } catch (error) {
                if (!(error instanceof McompError && error.status === "NOT_FOUND" && typeof place === "string"))
                    throw error; // else the name may lead elsewhere now
                needsRegion = false;
                await retries.pause(error);
            }
            timeoutMs &&= Math.max(1, Math.ceil(timeoutMs - (now() - begun)));
        }
    }

    /** Wait until we lead: who holds the lock does. {@link watchLock} tells who leads. */
    election(place: string, options: Omit<LockOptions, "shared"> = {}): Promise<Lock> {
        return this.lock(place, options);
    }

    /** Join a group, until the lock is released or we are gone: who shares the lock is a member. {@link watchLock} tells who is. */
    membership(place: string, options: Omit<LockOptions, "shared"> = {}): Promise<Lock> {
        checkOptions("membership", options, OPTIONS.lock);
        return this.lock(place, {...options, shared: true});
    }

    /** Tells who has a lock: at once, and then whenever somebody has taken or released it, as long as the loop runs. Changes that come close together are told
     *  as one. */
    async *watchLock(place: string, options: CallOptions = {}): AsyncGenerator<LockState, void, undefined> {
        checkOptions("watchLock", options);
        this.checkLockName(place);
        yield* this.pollLock(place, options);
    }

    /** Like {@link watchLock}, for the lock of {@link lockAt}. */
    async *watchLockAt(address: Integer, options: CallOptions = {}): AsyncGenerator<LockState, void, undefined> {
        checkOptions("watchLockAt", options);
        yield* this.pollLock(checkLockAddress(this.context, address), options);
    }

    /** Yields the states of the lock with this name, or at this address. */
    private async *pollLock(place: string | bigint, options: CallOptions): AsyncGenerator<LockState, void, undefined> {
        const {timeoutMs = this.timeoutMs, signal} = options;
        const poll = async (address: bigint, seen: bigint) => {
            const node = nodeOf(this.context, address), waitMs = seen ? LOCK_LOOK : 0;
            const value = {address, lock: encodeLockName(String(place)), seen, waitMs}, options = {timeoutMs: timeoutMs + waitMs, signal};
            return (await this.ask(node, {case: "holders", value}, "holders", decodeLockState, options, this.watches.reserve(node, 0).conn)).value;
        };
        const ignoreDeclined = (error: unknown) => {
            if (error instanceof McompError && error.status === "INVALID_ARGUMENT")
                return undefined;
            throw error;
        };
        for (let address: bigint | undefined, seen = 0n; ;) {
            const isByName = mayBeLockName(place) && address === undefined;
            let state: LockState | undefined = isByName ? await poll(lockByNameAddress(this.context), seen).catch(ignoreDeclined) : undefined;
            state ??= await poll(address ??= typeof place === "bigint" ? place : await this.findLock(place, {timeoutMs, signal}), seen);
            if (state.version !== seen)
                yield state;
            seen = state.version;
            if (state.total === 0) // While nobody has it, its name may come to lead elsewhere, as after a restore.
                address = undefined;
        }
    }

    /** The address of the lock with a name, such as "billing", or "jobs+64" for one within a region. If there is no region of
     *  that name, one of 64 bytes is created. It stays until it is dropped; {@link lock} needs none. */
    async findLock(place: string, options: CallOptions = {}): Promise<bigint> {
        checkOptions("findLock", options);
        this.checkLockName(place);
        const [name, offset] = encodeLockName(place).split(/\+(.*)/s, 2) as [string, string?], bytes = parseSize(offset ?? "0");
        if (bytes === undefined)
            throw new McompError({status: "INVALID_ARGUMENT",
                text: `${JSON.stringify(place)} is no place for a lock: write NAME, or NAME+OFFSET as in jobs+64`});
        const otherwise = (statuses: readonly StatusName[], then: () => Promise<Region>) => (error: unknown) => {
            if (error instanceof McompError && statuses.includes(error.status))
                return then();
            throw error;
        };
        options = withDeadline(callOptions(options), this.timeoutMs);
        const find = () => this.names(options).find(name), last = this.context.config.nodes.length - 1;
        const create = (node?: number) =>
            this.names(options).create(name, {length: LOCK_BYTES, node, alignment: node === undefined ? LOCK_ALIGNMENT : undefined});
        const mayBeLock = (info: RegionInfo) => info.length === BigInt(LOCK_BYTES) && !info.type;
        const isLock = (info: RegionInfo) => mayBeLock(info) && (info.oneNode || info.alignment === LOCK_ALIGNMENT);
        // On the node that has the names: a lock that outlived its name would be held when another client creates one of this name.
        const mayCreate = bytes <= LOCK_BYTES - WORD_BYTES; // else it is in a region that should exist
        const names = this.names(options), existing = mayCreate ? await names.lookUp(name) : (await find()).entry;
        if (offset === "0" && (!existing || isLock(existing)) && this.context.strictNames)
            throw new McompError({status: "INVALID_ARGUMENT", text: `${name}+0 is the lock ${name}: omit +0, or add text after it`});
        const region = existing ? names.open(existing) : await create(last)
            .catch(otherwise(["RESOURCE_EXHAUSTED", "PERMISSION_DENIED"], () => create()))
            .catch(otherwise(["ALREADY_EXISTS"], find)); // meanwhile
        if (offset === undefined && !(this.context.strictNames ? isLock : mayBeLock)(region.info))
            throw new McompError({status: "INVALID_ARGUMENT", text: `region ${place} does not hold a lock: name the lock ${place}.lock, or write `
                + `${name}+0 if it may take the first ${WORD_BYTES} bytes`});
        return checkLockAddress(this.context, region.address(bytes, WORD_BYTES));
    }

    /** Have a snapshot of the current state taken, and wait until the file is on disk, in the folder of the node that is told.
     *
     *  A `label` names the file wherever a snapshot is expected, and keeps it until you give the label again or delete it. The call then also waits for the
     *  file's copies on other nodes.
     *
     *  Here and in the next five, timeoutMs is how long a node may be silent, not how long the work takes, and each node needs a `snapshot_address` in
     *  mcomp.cfg. When a signal ends this, the snapshot may be taken all the same. */
    async takeSnapshot(options: CallOptions & {label?: string} = {}): Promise<SnapshotInfo> {
        checkOptions("takeSnapshot", options, OPTIONS.snapshot);
        const {label, ...call} = options;
        return (await this.snapshotsWith(call)).take(label === undefined ? undefined : checkLabel(label));
    }

    /** The name of the snapshot that has this label. Errors: NOT_FOUND. */
    async resolveLabel(label: string, options: CallOptions = {}): Promise<string> {
        checkOptions("resolveLabel", options);
        return (await this.snapshotsWith(options)).requestLabel("resolveLabel", checkLabel(label));
    }

    /** Delete a label. Its file then counts like any other requested snapshot. Errors: NOT_FOUND. */
    async deleteLabel(label: string, options: CallOptions = {}): Promise<void> {
        checkOptions("deleteLabel", options);
        await (await this.snapshotsWith(options)).requestLabel("deleteLabel", checkLabel(label));
    }

    /** The snapshot files that the nodes have. */
    async snapshots(options: CallOptions = {}): Promise<SnapshotList> {
        checkOptions("snapshots", options);
        return (await this.snapshotsWith(options)).list();
    }

    /** Copy a file that {@link snapshots} lists, by itself or by its name or label, from a node to this path, or into this folder. Returns the path.
     *  If the grid has a journal, a Date names the data of that moment. Errors: NOT_FOUND. */
    async fetchSnapshot(file: SnapshotInfo | Date | string, path = ".", options: CallOptions = {}): Promise<string> {
        checkOptions("fetchSnapshot", options);
        return (await this.snapshotsWith(options)).fetch(typeof file === "string" || file instanceof Date ? file : file.name, path);
    }

    /** Replace some tables, or all data in the grid, with those of a snapshot: a label, a listed file or its name, or a time.
     *
     *  With `tables`, each table is replaced at one instant while programs keep using it. Without, all bytes are replaced, and the rest of a larger grid
     *  becomes zero. The snapshot may then also be an open file or its path. All nodes must be up. Until it is done they answer others with UNAVAILABLE, and
     *  take no snapshots. If it fails in the middle, the error says so, and they go on refusing until it is called again.
     *
     *  A node finishes a restore that it has started even if the signal fires.
     *  Errors: OUT_OF_RANGE if the grid is smaller; FAILED_PRECONDITION if a structure would be unusable, or a target has other options; DATA_LOSS;
     *  UNAVAILABLE while another restore or a snapshot is under way. */
    async restoreSnapshot(snapshot: SnapshotFile | SnapshotInfo | Date | string, restoreOptions: CallOptions & RestoreOptions = {}): Promise<Restored> {
        checkOptions("restoreSnapshot", restoreOptions, OPTIONS.restore);
        this.checkOpen();
        const spec = await makeJobSpec(snapshot, restoreOptions), options = callOptions(restoreOptions);
        if (snapshot instanceof SnapshotFile)
            return this.restore(snapshot, options);
        if (spec) {
            const restored = await this.restoreOnNode(spec, options);
            if (restored)
                return restored;
            const folder = await mkdtemp(join(largeTempDirectory(), "mcomp-"));
            try {
                return await this.restoreSnapshot(await this.fetchSnapshot(snapshot, folder, options), options);
            } finally {
                await rm(folder, {recursive: true, force: true});
            }
        }
        await this.checkIsNoLabel(snapshot as string, options);
        const file = await SnapshotFile.open(snapshot as string);
        try {
            return await this.restore(file, options);
        } finally {
            await file.close();
        }
    }

    private async restoreOnNode(spec: JobSpec, options: CallOptions): Promise<Restored | undefined> {
        const ask = async (op: Op) => (await this.ask(this.config.nodes.length - 1, op, "restore", (result) => result, options)).value;
        try {
            return await runJob(spec, options.timeoutMs ?? this.timeoutMs, this.totalSize, ask);
        } finally {
            if (spec.wholeGrid)
                this.context.nearCaches?.forEach((cache) => cache.invalidate());
        }
    }

    /** Refuses the path of a local file if it is also a label, which may have moved on since the file was fetched. */
    private async checkIsNoLabel(path: string, options: CallOptions): Promise<void> {
        const file = typeof path === "string" && isLabel(path) ? await this.resolveLabel(path, options).catch(() => undefined) : undefined;
        if (file)
            throw new McompError({status: "INVALID_ARGUMENT", text: `${path} is both a local file and a label: pass "./${path}" for the file, or "${file}"`});
    }

    private async snapshotsWith(options: CallOptions): Promise<Snapshots> {
        const timeoutMs = Math.min(options.timeoutMs ?? this.timeoutMs, this.context.connectTimeoutMs);
        await this.refreshNodes({...options, timeoutMs}).catch(() => {}); // snapshot processes also work while all servers are down
        this.checkOpen();
        return new Snapshots(this.context, options, this.timeoutMs);
    }

    private async restore(file: SnapshotFile, options: CallOptions): Promise<Restored> {
        if (!hasSameShape(file, this.config)) // more nodes would not help, so this needs no server
            checkFit(file, this.config, this.totalNodes);
        const own = new Grid(this.config, this.#options, this.#files); // whose connections end with it: that opens nodes which were only closed
        own.context.nodes.firstHash = this.context.nodes.firstHash; // so that it follows the nodes that have moved since
        const messageBytes = (node: number) => Math.min(this.config.maxMessage, Number(own.context.conn(node).hello!.maxMessage));
        try {
            const count = await own.refreshNodes(options);
            const work = new Restore(file, this.config, count, messageBytes, (node, op, kind) => own.ask(node, op, kind!, () => true, options));
            return await work.run((node) => own.nodeStatus(node, options));
        } finally {
            this.context.nearCaches?.forEach((cache) => cache.invalidate());
            await own.close();
        }
    }

    /** @internal Returns the operations on the region directory. */
    names(options: CallOptions): Regions {
        const service = new RegionService(this.context, async (node, op, kind, take, factor, signal = options.signal) =>
            (await this.ask(node, op, kind, take, {...options, signal, timeoutMs: (options.timeoutMs ?? this.timeoutMs) * factor})).value, options.signal);
        return new Regions(this, this.context, this.timeoutMs, callOptions(options), service);
    }

    /** The region of this name. Creating, growing and dropping one take time in proportion to its size, so their timeout applies to each step.
     *  Errors: NOT_FOUND, with the nearest name there is; PERMISSION_DENIED for a name that the user may not use, whether or not the region exists. */
    async region(name: string, options: CallOptions = {}): Promise<Region> {
        checkOptions("region", options);
        const names = this.names(withDeadline(options, this.timeoutMs));
        return names.find(name, names.anyNode);
    }

    /** All regions that the user may see, in the order of their addresses. */
    async regions(options: CallOptions = {}): Promise<RegionInfo[]> {
        checkOptions("regions", options);
        const names = this.names(withDeadline(options, this.timeoutMs));
        return listWithFullNames(() => names.list(), (ranges) => this.multi(ranges, options));
    }

    /** Give a name to bytes that are zero and have none, or, with `at`, to those that are there.
     *  Errors: ALREADY_EXISTS, RESOURCE_EXHAUSTED if there is no space or the user's quota is used up, INVALID_ARGUMENT. */
    async createRegion(name: string, wanted: NewRegion, options: CallOptions = {}): Promise<Region> {
        checkOptions("createRegion", options);
        checkOptions("createRegion", wanted, OPTIONS.region);
        if (typeof name === "string")
            checkSpelling(this.context, name, "newRegion");
        return this.names(options).create(name, wanted);
    }

    /** Make a region longer, to so many bytes in all, if those behind it are free. What it holds stays where it is, and can be used meanwhile. Of an array, the
     *  first dimension grows. Otherwise the servers move a dictionary, queue or log to where it fits.
     *  Errors: RESOURCE_EXHAUSTED, with how long it can be. */
    async growRegion(name: string, length: Integer, options: CallOptions = {}): Promise<Region> {
        checkOptions("growRegion", options);
        return growRegion(this.access(), name, toBigInt(length, "length"), options);
    }

    /** Remove a region, and overwrite its bytes with zeros unless it was created with `at`. */
    async dropRegion(name: string, options: CallOptions = {}): Promise<void> {
        checkOptions("dropRegion", options, OPTIONS.call, arguments[2]); // eslint-disable-line prefer-rest-params
        await this.names(options).drop(name);
    }

    /** The dictionary of this name, which is made when it is first used:
     *
     *  ```ts
     *  const sessions = grid.dict<{cart: number[]}>("sessions");
     *  await sessions.set("ana", {cart: [3, 7]}, {expireMs: 3600000});
     *  ``` */
    dict<Value = unknown>(name: string, options?: DictionaryOptions & {keys?: "text" | undefined}): Dictionary<Value>;
    dict<Value = unknown>(name: string, options: DictionaryOptions & {keys: "bytes"}): Dictionary<Value, Uint8Array>;
    dict(name: string, options: DictionaryOptions = {}): Dictionary<unknown, Key> {
        checkOptions("dict", options, OPTIONS.dict, arguments[2]); // eslint-disable-line prefer-rest-params
        return new Dictionary(new DictionaryStore(this.access(), name, false, options));
    }

    /** The same, but when it is full, it drops entries that are seldom read. */
    cache<Value = unknown>(name: string, options?: DictionaryOptions & {keys?: "text" | undefined}): Dictionary<Value>;
    cache<Value = unknown>(name: string, options: DictionaryOptions & {keys: "bytes"}): Dictionary<Value, Uint8Array>;
    cache(name: string, options: DictionaryOptions = {}): Dictionary<unknown, Key> {
        checkOptions("cache", options, OPTIONS.dict, arguments[2]); // eslint-disable-line prefer-rest-params
        return new Dictionary(new DictionaryStore(this.access(), name, true, options));
    }

    /** A rate limit for each key. The period is a second by default. No period has more than `limit` calls, unless `strict` is false:
     *
     *  ```ts
     *  const {allowed, retryAfterMs} = await grid.limiter("logins", 10, {perMs: 60000}).allow(address);
     *  ``` */
    limiter(name: string, limit: number, options: LimiterOptions = {}): Limiter {
        checkOptions("limiter", options, OPTIONS.limiter);
        const {perMs = 1000, nodes, strict} = options;
        return new Limiter(new DictionaryStore(this.access(), name, false, {nodes}), limit, perMs, Boolean(strict ?? true));
    }

    /** The queue of this name, which is made when it is first used:
     *
     *  ```ts
     *  const mails = grid.jobs<{to: string}>("mails");
     *  await mails.put({to: "ana"}, {delayMs: 5000});
     *  for await (const job of mails)
     *      await job.run((mail) => send(mail));
     *  ``` */
    jobs<Value = unknown>(name: string, options: QueueOptions = {}): Queue<Value> {
        checkOptions("jobs", options, OPTIONS.jobs);
        return new Queue<Value>(new QueueStore(this.access(), name, options));
    }

    /** Returns a worker for one or more queues, given by name or as from {@link jobs}. Earlier queues have priority:
     *
     *  ```ts
     *  await grid.worker(["urgent", "mails"]).run((mail) => send(mail)); // until SIGTERM
     *  ``` */
    worker<Value = unknown>(queues: string | Queue<Value> | readonly (string | Queue<Value>)[], options: WorkerOptions = {}): Worker<Value> {
        const stores = [queues].flat().map((queue) => {
            if (typeof queue !== "string" && !(queue instanceof Queue))
                throw new TypeError("a worker needs queues: pass their names, or what grid.jobs() returns");
            return (typeof queue === "string" ? this.jobs(queue) : queue)["store"];
        });
        if (typeof options !== "object" || options instanceof Queue)
            throw new TypeError("pass several queues as an array, as in grid.worker([first, second])");
        checkOptions("worker", options, OPTIONS.worker);
        return new Worker<Value>(stores, options);
    }

    /** The log of this name, which is made when it is first used:
     *
     *  ```ts
     *  const orders = grid.log<{who: string}>("orders");
     *  await orders.append({who: "ana"});
     *  for await (const {number, data} of orders.read({after: seen}))
     *      console.log(number, data.who);
     *  ``` */
    log<Value = unknown>(name: string, options: LogOptions = {}): Log<Value> {
        checkOptions("log", options, OPTIONS.log);
        return new Log<Value>(new LogStore(this.access(), name, options));
    }

    private access(): GridAccess {
        this.checkOpen();
        return {grid: this, context: this.context, defaultMs: this.timeoutMs, checkOpen: () => this.checkOpen(), regions: (call) => this.names(call),
            request: async (node, op, kind, call) => (await this.ask(node, op, kind, (result) => result as object, call)).value};
    }

    /** A stream of bytes [address, address + length), read ahead in chunks of up to 1 MiB, each of which is atomic. A read that fails destroys it.
     *  options: of each read; the signal ends the stream. */
    createReadStream(address: Integer, length: Integer, options: CallOptions = {}): Readable {
        checkOptions("createReadStream", options);
        const from = toBigInt(address, "address"), bytes = toLength(length);
        checkRange(this.context, from, bytes);
        return readStream(this, from, bytes, options);
    }

    /** A stream whose bytes are written from address on, as {@link write} does, in as few calls as it comes fast. A write that fails destroys it.
     *  options: of each write; the signal ends the stream. */
    createWriteStream(address: Integer, options: CallOptions = {}): Writable {
        checkOptions("createWriteStream", options);
        const to = toBigInt(address, "address");
        checkRange(this.context, to, 0);
        return writeStream(this, to, options);
    }

    /** Close all connections. Calls under way end with CANCELLED; their `ranges` say what is unknown. Transactions that are decided are finished first,
     *  within a second; the nodes finish what is left among themselves. Jobs that the program has are given back. A worker that was stopped first gets
     *  its grace period, during which the grid stays usable. */
    close(): Promise<void> {
        if (!this.closing) {
            hold();
            this.closing = this.end().finally(letGo);
        }
        return this.closing;
    }

    /** For `await using`: {@link close}. */
    [Symbol.asyncDispose](): Promise<void> {
        return this.close();
    }

    private async end(): Promise<void> {
        const jobs = jobsInGracePeriod(this.context);
        if (jobs.length > 0)
            await Promise.all(jobs);
        this.isClosed = true;
        const {calls, attempts} = this.context, watches = this.watches.close();
        for (const call of calls.all().filter((call) => call.isUnderWay()))
            call.cancel({status: "CANCELLED", text: "the grid was closed before the call was complete"});
        let timer: NodeJS.Timeout | undefined;
        const finished = Promise.all(attempts.all().map((attempt) => new Promise<void>((resolve) => (attempt.onEnd = resolve))));
        await Promise.race([finished, new Promise((resolve) => (timer = setTimeout(resolve, CLOSE_TIME)))]);
        clearTimeout(timer);
        await releaseJobs(this.context);
        for (const attempt of attempts.all())
            attempt.abandon();
        await Promise.all([watches, this.locks.close(), ...this.conns.map((conn) => conn.close())]);
        calls.stop();
    }
}
