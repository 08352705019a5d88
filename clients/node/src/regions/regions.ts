// SPDX-License-Identifier: Apache-2.0
// Creates, finds, grows and drops regions. The directory's node does the work (see service.ts). If it is of an earlier
// release, the directory is accessed with ordinary reads and transactions.
import type {Context} from "../base/context.js";
import {fail, hasStatus, ignoreStatus, McompError} from "../base/errors.js";
import {encodeName} from "../base/names.js";
import {type Integer, nodeOf, roundUp, toBigInt, toLength} from "../base/split.js";
import {warnOnce} from "../base/warnings.js";
import type {CallOptions} from "../conn/call.js";
import {Retries} from "../conn/retries.js";
import type {Grid} from "../grid.js";
import {firstPartOf, owningDictionary} from "../structures/parts.js";
import {
    arrayBytes,
    canonicalType,
    Directory,
    encodeEntry,
    endOf,
    type Entry,
    ENTRY_BYTES,
    hasEntry,
    HEADER_BYTES,
    ID_BYTES,
    isPlaceholder,
    isValidName,
    PAGE,
    PLACEHOLDER,
    PLACEHOLDER_BYTES,
    type RegionInfo,
    shownName,
    type Span,
    State,
    validateName,
} from "./directory.js";
import {infoOf, Region} from "./region.js";
import {type Created, type CreateFields, type RegionService, uniqueCreationTime} from "./service.js";

/** A region to be created by {@link Grid.createRegion}. */
export interface NewRegion {
    /** Length in bytes. Optional if `type` and `shape` are given. */
    readonly length?: Integer | undefined;
    /** Element type of the array in the region, as NumPy names it: "<f8", "f8" or "float64". */
    readonly type?: string | undefined;
    /** Length of each of the array's dimensions, of which there are at most 8. */
    readonly shape?: readonly Integer[] | undefined;
    /** Alignment of the address, a power of 2. Default: 64, or 4096 for regions of 4096 bytes or more. */
    readonly alignment?: Integer | undefined;
    /** The node to place the region on. Default: any single node where it fits, otherwise across nodes. */
    readonly node?: number | undefined;
    /** Create the region over the existing bytes at this address. They are preserved, even when the region is
     *  dropped. */
    readonly at?: Integer | undefined;
    /** Open the region if it exists with the same length, type and shape. By default, that fails with
     *  ALREADY_EXISTS. */
    readonly orOpen?: boolean | undefined;
}

const STRUCTURE_NAME = /^(dict|jobs|log)\//; // region names of dictionaries, job queues and logs
const UNNAMED_HINT = " (bytes that are not zero count as in use, also where they have no name)";
const IDENTITY = ["id", "name", "address", "createdNs"] as const; // the id alone is reused after a restore
const CONTENDED = "other clients keep changing the region directory";
const SCAN_BYTES = 1 << 20; // chunk size when scanning for non-zero bytes
// limits how often a client tries to create a name that is taken, but that it then cannot find
const CREATE_ATTEMPTS = 3;
const MAP_CHUNKS = 1024n; // chunks in one request for a node's map of written pages

function least(...values: bigint[]): bigint {
    return values.reduce((a, b) => (a < b ? a : b));
}

function isInUse({state}: Entry): boolean {
    return state === State.IN_USE;
}

/** Returns true if a region is where the options ask for it. */
function isPlacedAs({address}: Entry, {node, alignment = 1}: NewRegion, segmentSize: bigint): boolean {
    return (node === undefined || address / segmentSize === BigInt(node)) && address % BigInt(alignment) === 0n;
}

/** Validates the options of a new region, and returns its directory entry without slot and id. */
function buildEntry(
    grid: Grid,
    name: string,
    {length, type: typeName = "", shape = [], alignment, node, at}: NewRegion,
    createdNs: bigint,
): Entry {
    validateName(name);
    const type = canonicalType(typeName);
    const sizes = shape.map((item) => toBigInt(item, "shape")),
        isArray = type !== "" || sizes.length > 0,
        shapeBytes = isArray ? arrayBytes(type, sizes) : 0n;
    const bytes = length === undefined ? shapeBytes : toBigInt(length, "length"),
        address = at === undefined ? 0n : toBigInt(at, "at");
    if (bytes <= 0n || sizes.some((item) => item < 1n) || (isArray && bytes !== shapeBytes))
        throw fail(
            "INVALID_ARGUMENT",
            isArray
                ? `an array of type ${JSON.stringify(type)} and shape [${sizes.join(", ")}] takes ${shapeBytes} bytes`
                : "a region needs a length, or type and shape of an array",
        );
    const unit =
        alignment === undefined
            ? at !== undefined
                ? 1n
                : bytes >= PAGE
                  ? PAGE
                  : 64n
            : toBigInt(alignment, "alignment");
    if (unit < 1n || (unit & (unit - 1n)) !== 0n || address < 0n || address % unit !== 0n)
        throw fail(
            "INVALID_ARGUMENT",
            `the alignment of ${unit} is not a power of 2, or the address ${address} no multiple of it`,
        );
    const k = grid.config.segmentSize;
    if (
        node !== undefined &&
        (!Number.isInteger(node) ||
            node < 0 ||
            (at !== undefined && (address / k !== BigInt(node) || (address + bytes - 1n) / k !== BigInt(node))))
    )
        throw fail("INVALID_ARGUMENT", `there is no node ${node}, or the bytes do not all lie there`);
    return {
        slot: 0,
        state: State.IN_USE,
        id: 0n,
        name: shownName(name),
        address,
        length: bytes,
        type,
        shape: sizes,
        alignment: unit,
        createdNs,
        inPlace: at !== undefined,
        oneNode: node !== undefined,
    };
}

/** Operations on a grid's region directory. `options` applies to each underlying call. */
export class Regions {
    /** `defaultMs` is the timeout of calls whose options have none. */
    constructor(
        private readonly grid: Grid,
        private readonly context: Context,
        private readonly defaultMs: number,
        private readonly options: CallOptions,
        private readonly service: RegionService,
    ) {}

    open(entry: Entry): Region {
        return new Region(this.grid, this.context, this.defaultMs, entry);
    }

    private retries(): Retries {
        return new Retries(this.context, this.options, this.defaultMs);
    }

    /** Reads a consistent copy of the directory. Errors: McompError NOT_FOUND if there is none. */
    private async load(): Promise<Directory> {
        const {grid, options} = this,
            retries = this.retries(),
            {size, config} = grid,
            piece = Math.floor(config.maxMessage / ENTRY_BYTES) * ENTRY_BYTES;
        try {
            for (;;) {
                const header = await grid.read(size - PAGE, HEADER_BYTES, options);
                const directory = Directory.fromHeader(size, config.segmentSize, header),
                    data = Buffer.alloc(directory.used * ENTRY_BYTES);
                for (
                    let at = 0;
                    at < data.length;
                    at += piece // never split an entry across requests
                )
                    await grid.readInto(
                        directory.top - BigInt(data.length - at),
                        data.subarray(at, at + piece),
                        options,
                    );
                const reread = await grid.read(size - PAGE, HEADER_BYTES, options);
                if (reread.equals(header)) return await this.learnNodes(directory.decode(data));
                await retries.pause(CONTENDED);
            }
        } catch (error) {
            if (hasStatus(error, "PERMISSION_DENIED"))
                throw new McompError({
                    status: error.status,
                    node: error.node,
                    cause: error,
                    text: `you may not read the region directory, which has the names: ${error.message}`,
                });
            throw error;
        }
    }

    /** Makes sure that the nodes of all entries are known, and lets the directory place regions on the added nodes. */
    private async learnNodes(directory: Directory): Promise<Directory> {
        const {grid} = this,
            findBeyond = () => directory.findOverlap({from: grid.totalSize, to: 1n << 64n});
        if (findBeyond()) await grid.refreshNodes(this.options);
        const beyond = findBeyond();
        if (beyond)
            throw fail(
                "DATA_LOSS",
                `entry ${beyond.slot} of the region directory is damaged: the grid has no node at its address ` +
                    `0x${beyond.address.toString(16)}`,
            );
        directory.addedBytes = grid.totalSize - grid.size;
        return directory;
    }

    /** Asks the grid for added nodes. Returns true if it has more than the directory knew. */
    private async findMoreNodes(directory: Directory): Promise<boolean> {
        const known = directory.addedBytes;
        await this.grid.refreshNodes(this.options);
        return (await this.learnNodes(directory)).addedBytes > known;
    }

    /** Stores entries in their slots. Returns false, and changes nothing, if another client has modified the
     *  directory. */
    private async store(directory: Directory, ...entries: Entry[]): Promise<boolean> {
        const transaction = this.grid
            .transaction()
            .compare(directory.top, directory.header())
            .write(directory.top, directory.headerWith(entries));
        for (const entry of entries) transaction.write(directory.addressOf(entry.slot), encodeEntry(entry));
        return (await transaction.commit(this.options)).committed;
    }

    async list(): Promise<RegionInfo[]> {
        return (await this.entries()).map(infoOf);
    }

    /** The `fallback` that lets all known nodes answer. Not for locks. */
    get anyNode(): number[] {
        return [...this.context.nodes.listed.keys()];
    }

    /** Returns at least the entries of a region and of its other parts, or all entries if the name is empty or invalid.
     *  That is not enough for changing the directory. While its node does not respond, the `fallback` nodes may answer.
     *  Errors: NOT_FOUND if there is no directory. */
    private async search(name: string, fallback: readonly number[] = []): Promise<Directory> {
        const found = await this.service.lookUp(isValidName(name) ? encodeName(name) : "", fallback);
        if (found?.slots === 0) throw fail("NOT_FOUND", "the grid has no regions yet");
        return found ? this.learnNodes(found) : this.load();
    }

    /** Returns a region's length, or undefined if it no longer exists. While the directory's node is down, each of the
     *  nodes can vouch for its own memory. Only the directory can say that the region is gone or shorter. */
    async currentLength(info: RegionInfo, nodes: readonly number[]): Promise<bigint | undefined> {
        const directory = await this.search(info.name, nodes.slice(0, 1)).catch(ignoreStatus("NOT_FOUND"));
        const length = directory?.entries.find(
            (entry) => isInUse(entry) && IDENTITY.every((key) => entry[key] === info[key]),
        )?.length;
        if (!directory?.isCached) return length;
        if (length === undefined || length < info.length) return this.currentLength(info, []);
        return nodes.length > 1 ? this.currentLength(info, nodes.slice(1)) : length;
    }

    /** Returns a part whose node serves its data, preferably the first. */
    async findServingPart(parts: readonly Entry[]): Promise<Entry> {
        return parts[await this.service.findServing(parts.map(({address}) => nodeOf(this.context, address)))]!;
    }

    /** Returns the entries that search() finds, except dropped ones. */
    async entries(name = "", fallback?: readonly number[]): Promise<Entry[]> {
        try {
            return (await this.search(name, fallback)).entries.filter(isInUse);
        } catch (error) {
            if (hasStatus(error, "NOT_FOUND")) return [];
            throw error;
        }
    }

    async find(name: string, fallback?: readonly number[]): Promise<Region> {
        return this.open((await this.findEntry(name, fallback)).entry);
    }

    /** Returns the result of search() and a region's entry. Errors: PERMISSION_DENIED for a name that the user may not
     *  see; otherwise NOT_FOUND. */
    private async findEntry(name: string, fallback?: readonly number[]): Promise<{directory: Directory; entry: Entry}> {
        try {
            const directory = await this.search(name, fallback);
            const isFound = directory.entries.some((entry) => entry.name === shownName(name));
            if (!isFound) (await this.search("")).find(name); // its error suggests a similar name
            return {directory, entry: directory.find(name)};
        } catch (error) {
            if (hasStatus(error, "NOT_FOUND")) await this.service.checkName(name);
            throw error;
        }
    }

    /** Returns a region's entry, or undefined if the user sees none of this name. */
    async lookUp(name: string, fallback?: readonly number[]): Promise<Entry | undefined> {
        return (await this.entries(name, fallback)).find((entry) => entry.name === shownName(name));
    }

    private newEntry(name: string, spec: NewRegion): Entry {
        return buildEntry(this.grid, name, spec, uniqueCreationTime());
    }

    async create(name: string, spec: NewRegion): Promise<Region> {
        const {grid} = this,
            entry = this.newEntry(name, spec),
            {node = 0} = spec;
        if (node >= grid.config.nodes.length || entry.address >= grid.size) await grid.refreshNodes(this.options);
        if (node >= grid.totalNodes)
            throw fail("INVALID_ARGUMENT", `there is no node ${node}: the grid has ${grid.totalNodes}`);
        const {length, inPlace, address, type, shape, createdNs} = entry,
            {orOpen = false} = spec;
        const fields = {
            length,
            inPlace,
            address,
            type,
            shape: [...shape],
            createdNs,
            alignment: spec.alignment === undefined ? 0n : entry.alignment,
            nodePlusOne: entry.oneNode ? node + 1 : 0,
        };
        // a user who may only read the region can open it too
        const existing = orOpen ? await this.lookUp(name, this.anyNode) : undefined;
        const found = existing ?? (await this.requestRegion(name, fields, orOpen))?.entry;
        return found ? this.openExisting(found, entry, spec) : this.insert(entry, spec);
    }

    /** Asks the directory's node to create a region. With `orOpen`, returns the existing entry if the name is taken.
     *  Returns undefined if the client must create the region itself. */
    async requestRegion(name: string, fields: CreateFields, orOpen: boolean): Promise<Created | undefined> {
        for (let attempt = 1; ; attempt++) {
            try {
                const created = await this.service.create(name, fields);
                if (created && endOf(created.entry) > this.grid.totalSize) await this.grid.refreshNodes(this.options);
                return created;
            } catch (error) {
                if (!orOpen || !hasStatus(error, "ALREADY_EXISTS") || attempt === CREATE_ATTEMPTS) throw error;
            }
            const entry = await this.lookUp(name);
            if (entry) return {entry};
        }
    }

    /** Opens the region that has the name of a new entry, if a server has created it for this entry, or if `spec`
     *  allows that. Errors: ALREADY_EXISTS. */
    private openExisting(existing: Entry, entry: Entry, spec: NewRegion): Region {
        const isOurs = existing.createdNs === entry.createdNs;
        if (
            isOurs ||
            (spec.orOpen &&
                existing.length === entry.length &&
                existing.type === entry.type &&
                existing.shape.join() === entry.shape.join())
        ) {
            if (spec.at !== undefined && existing.address !== BigInt(spec.at))
                throw fail(
                    "ALREADY_EXISTS",
                    `region ${entry.name} exists already, at 0x${existing.address.toString(16)}: omit the option at, or drop the region`,
                );
            if (!isPlacedAs(existing, spec, this.context.segmentSize))
                warnOnce(
                    `region ${entry.name} already exists at 0x${existing.address.toString(16)}, so the options node and ` +
                        "alignment are ignored: leave them out, or drop the region",
                );
            return this.open(existing);
        }
        throw fail("ALREADY_EXISTS", `region ${entry.name} exists already, with ${existing.length} bytes`);
    }

    /** Creates a structure's region by changing the directory. Errors: NOT_FOUND if `parent` is given and has
     *  changed. */
    async insertPart(name: string, spec: NewRegion, parent: Entry | undefined): Promise<Region> {
        return this.insert(this.newEntry(name, spec), spec, parent);
    }

    /** Finds a slot and an address for a new entry, and stores it. */
    private async insert(entry: Entry, spec: NewRegion, parent?: Entry): Promise<Region> {
        const retries = this.retries();
        for (const used: Span[] = []; ; ) {
            const directory = await this.loadOrCreate();
            if (parent && !hasEntry(directory.entries, parent))
                throw fail("NOT_FOUND", `region ${parent.name} was dropped`);
            const existing = directory.entries.find((item) => isInUse(item) && item.name === entry.name);
            if (existing) return this.openExisting(existing, entry, spec);
            const slot = directory.findFreeSlot(),
                address = slot === undefined ? undefined : this.chooseAddress(directory, entry, spec.node, used);
            if (slot === undefined || address === undefined) {
                if (directory.entries.some((item) => item.state === State.DROPPED)) await this.clearDropped(directory);
                else if (slot === undefined)
                    throw fail(
                        "RESOURCE_EXHAUSTED",
                        "the region directory is full: drop one that is not needed, or keep several things in one region",
                    );
                else if (isPlaceholder(entry))
                    throw fail(
                        "RESOURCE_EXHAUSTED",
                        `added nodes cannot be used until node ${this.grid.config.nodes.length - 1} has ${entry.length} free ` +
                            `bytes for the region ${PLACEHOLDER}: save one of that node's regions or dictionaries to a file, drop it, create it again on an ` +
                            "added node, and load the file",
                    );
                else if (entry.oneNode || !(await this.findMoreNodes(directory)))
                    throw fail(
                        "RESOURCE_EXHAUSTED",
                        `there are no ${entry.length} bytes in a row that are free${used.length > 0 ? UNNAMED_HINT : ""}: ` +
                            "drop a region that is not needed, or add a node",
                    );
                await retries.pause(CONTENDED);
                continue;
            }
            const isExtended = address >= directory.size,
                placeholder = isExtended ? await this.findPlaceholder(directory) : undefined;
            if (isExtended && placeholder === undefined) continue;
            const created = {
                    ...entry,
                    slot,
                    address,
                    id: directory.nextId,
                    placeholder,
                    isProtected: isExtended || entry.isProtected,
                },
                end = endOf(created);
            await this.renewEpochs(address, end);
            const at = entry.inPlace ? end : await this.findUsed(address, end);
            if (at < end)
                // the range contains unnamed data
                used.push({
                    from: (at / PAGE) * PAGE,
                    to: await this.findUnused(at + 1n, directory.limitAt(address), entry.length),
                });
            else if (await this.store(directory, created)) return this.open(created);
            else await retries.pause(CONTENDED);
        }
    }

    /** Returns the address of the placeholder. If the directory has none, creates it and returns undefined. */
    private async findPlaceholder(directory: Directory): Promise<bigint | undefined> {
        const found = directory.entries.find((item) => isInUse(item) && item.name === PLACEHOLDER);
        if (found && !isPlaceholder(found))
            throw fail(
                "FAILED_PRECONDITION",
                `regions on added nodes need the name ${PLACEHOLDER}, and a program has taken it: drop that region`,
            );
        if (!found) {
            const spec = {length: PLACEHOLDER_BYTES, node: this.grid.config.nodes.length - 1};
            await this.insert({...this.newEntry(PLACEHOLDER, spec), isProtected: true}, spec).catch(
                ignoreStatus("ALREADY_EXISTS"),
            );
        }
        return found?.address;
    }

    /** Returns the address for a new region, or undefined if there is no free space. */
    private chooseAddress(
        directory: Directory,
        entry: Entry,
        node: number | undefined,
        used: readonly Span[],
    ): bigint | undefined {
        if (!entry.inPlace) return directory.findSpace(entry.length, entry.alignment, node, used);
        const other = directory.findOverlap({from: entry.address, to: endOf(entry)});
        if (endOf(entry) > directory.limitAt(entry.address))
            throw fail(
                "OUT_OF_RANGE",
                `a region may extend up to 0x${directory.limitAt(entry.address).toString(16)}: the bytes after that are for the region ` +
                    "directory, or beyond the end of the grid",
            );
        if (other?.state === State.IN_USE) throw fail("ALREADY_EXISTS", `region ${other.name} has bytes of this range`);
        return other ? undefined : entry.address;
    }

    /** Returns true if the region holds a dictionary, queue or log. The name alone is not enough, since a program may
     *  use it for its own data. */
    async holdsStructure({name, type, address, length}: Entry): Promise<boolean> {
        return (
            (STRUCTURE_NAME.test(name) || firstPartOf(name) !== undefined) &&
            !type &&
            length >= 5n &&
            (await this.grid.read(address, 5, this.options)).toString("latin1") === "mcomp"
        );
    }

    /** Extends a region in place. */
    async grow(name: string, length: bigint): Promise<Region> {
        for (const retries = this.retries(); ; await retries.pause(CONTENDED)) {
            const {entry} = await this.findEntry(name),
                {shape, address} = entry;
            const row = entry.type ? (shape.length > 0 ? entry.length / shape[0]! : 0n) : 1n;
            if (length < entry.length || row === 0n || length % row !== 0n)
                throw fail(
                    "INVALID_ARGUMENT",
                    `region ${name} has ${entry.length} bytes and cannot have ${length}: only more, in whole rows`,
                );
            if (length === entry.length) return this.open(entry);
            const isGrown = await this.service.grow(entry, length).catch(ignoreStatus("NOT_FOUND"));
            if (isGrown === undefined)
                // the region has been moved or dropped since the directory was read
                continue;
            if (isGrown) return this.find(name);
            const directory = await this.load();
            if (!hasEntry(directory.entries, entry)) continue;
            if (isPlaceholder(entry))
                throw fail(
                    "FAILED_PRECONDITION",
                    `region ${name} stands for the regions on added nodes, and cannot grow`,
                );
            if (address >= directory.size && address + length > directory.limitAt(address))
                await this.findMoreNodes(directory);
            const next = directory.findOverlap({from: endOf(entry), to: directory.limitAt(address)});
            const nodeEnd = (address / directory.segmentSize + 1n) * directory.segmentSize;
            let limit = next ? next.address : directory.limitAt(address);
            limit =
                nodeEnd < limit && (entry.oneNode || (endOf(entry) <= nodeEnd && (await this.holdsStructure(entry))))
                    ? nodeEnd
                    : limit;
            if (address + length > limit && next?.state === State.DROPPED) {
                await this.clearDropped(directory, next.id);
                continue;
            }
            if (address + length <= limit) {
                await this.renewEpochs(endOf(entry), address + length);
                limit = await this.findUsed(endOf(entry), address + length);
            }
            if (address + length > limit)
                throw fail(
                    "RESOURCE_EXHAUSTED",
                    `region ${name} cannot have more than ${limit - address} bytes where it is, since the bytes after it are in use or on another node`,
                );
            const grown = {...entry, length, shape: entry.type ? [length / row, ...shape.slice(1)] : []};
            if (await this.store(directory, grown)) return this.open(grown);
        }
    }

    /** Drops a region. For a multi-node dictionary, also drops its other parts. */
    async drop(name: string): Promise<void> {
        try {
            await this.dropParts(name);
        } finally {
            this.context.nearCaches?.get(shownName(name))?.invalidate();
        }
    }

    /** Drops a dictionary, if it exists, as a cache or limiter. Returns false if the server is too old to check the
     *  kind. Errors: FAILED_PRECONDITION if it holds other data. */
    async dropAs(name: string, kind: "cache" | "limiter"): Promise<boolean> {
        try {
            const {directory, entry} = await this.findEntry(name);
            const others = directory.entries.filter((item) => owningDictionary(item) === entry.name);
            const bytes = others.reduce((sum, {length}) => sum + length, entry.length);
            return await this.service.drop(entry, bytes, kind);
        } catch (error) {
            if (hasStatus(error, "NOT_FOUND")) return true;
            if (hasStatus(error, "INVALID_ARGUMENT")) return false;
            throw error;
        } finally {
            this.context.nearCaches?.get(shownName(name))?.invalidate();
        }
    }

    private async dropParts(name: string): Promise<void> {
        for (const retries = this.retries(); ; await retries.pause(CONTENDED)) {
            const {directory: matches, entry} = await this.findEntry(name);
            const partsIn = ({entries}: Directory) => [
                entry,
                ...entries.filter((item) => isInUse(item) && owningDictionary(item) === entry.name),
            ];
            const bytes = partsIn(matches).reduce((sum, {length}) => sum + length, 0n);
            if (await this.service.drop(entry, bytes)) return;
            const directory = await this.load(),
                first = owningDictionary(entry),
                inUse = directory.entries.filter(isInUse),
                dropped = partsIn(directory);
            if (!hasEntry(inUse, entry)) continue;
            if (first && inUse.some((item) => item.name === first))
                throw fail("FAILED_PRECONDITION", `region ${name} is a part of the dictionary in ${first}: drop that`);
            if (isPlaceholder(entry) && directory.entries.some((item) => item.placeholder !== undefined))
                throw fail(
                    "FAILED_PRECONDITION",
                    `region ${name} stands for the regions on added nodes: drop those first`,
                );
            if (
                !(await this.store(
                    directory,
                    ...dropped.map((item) => ({...item, state: item.inPlace ? State.FREE : State.DROPPED})),
                ))
            )
                continue;
            for (const {inPlace, address, length, id} of dropped) {
                if (inPlace) await this.renewEpochs(address, address + length);
                else await this.clearDropped(await this.load(), id);
            }
            return;
        }
    }

    // ---- setup and cleanup ----

    /** Loads the directory, creating it if the grid has none. Another client may create it concurrently. */
    async loadOrCreate(): Promise<Directory> {
        for (const retries = this.retries(); ; await retries.pause(CONTENDED)) {
            try {
                return await this.load();
            } catch (error) {
                if (!hasStatus(error, "NOT_FOUND")) throw error;
            }
            const {size, config} = this.grid,
                created = Directory.create(size, config.segmentSize),
                used = await this.findUsed(created.start, size);
            if (used === size)
                await this.grid
                    .transaction()
                    .compare(created.top, Buffer.alloc(HEADER_BYTES))
                    .write(created.top, created.header())
                    .commit(this.options);
            else if ((await this.grid.read(created.top, 8, this.options)).compare(created.header(), 0, 8) !== 0)
                throw fail(
                    "FAILED_PRECONDITION",
                    `the region directory needs the grid from 0x${created.start.toString(16)} on, and the byte at ` +
                        `0x${used.toString(16)} there is not zero: move what is in use, and overwrite it with zeros`,
                );
        }
    }

    /** Zeroes all dropped regions, or only the one with this id, and frees their slots. */
    private async clearDropped(directory: Directory, id?: bigint): Promise<void> {
        const maxChunk = BigInt(Math.min(SCAN_BYTES, this.grid.config.maxMessage >> 1)),
            k = directory.segmentSize;
        for (const entry of directory.entries.filter(
            (item) => item.state === State.DROPPED && (id === undefined || item.id === id),
        )) {
            const end = endOf(entry);
            await this.renewEpochs(entry.address, end);
            for (let at = await this.findUsed(entry.address, end); at < end; ) {
                const length = least(maxChunk, end - at, k - (at % k));
                const result = await this.grid
                    .transaction()
                    .compare(directory.addressOf(entry.slot), encodeEntry(entry).subarray(0, ID_BYTES))
                    .write(at, Buffer.alloc(Number(length)))
                    .commit(this.options);
                // on failure, another client has finished clearing
                at = result.committed ? await this.findUsed(at + length, end) : end;
            }
            for (const retries = this.retries(); ; await retries.pause(CONTENDED)) {
                const current = await this.load(),
                    stored = current.entries.find((item) => item.id === entry.id);
                if (!stored || (await this.store(current, {...stored, state: State.FREE}))) break;
            }
        }
    }

    /** Starts new epochs on the nodes of a range that changes owner. Call it before checking that the range is zero and
     *  assigning it to a region, and after a region has lost it. Once it returns, no write through a dropped region can
     *  reach the range. */
    private async renewEpochs(from: bigint, to: bigint): Promise<void> {
        const k = this.context.segmentSize;
        for (let node = from / k; from < to && node <= (to - 1n) / k; node++)
            await this.grid.renewEpoch(Number(node), this.options, {address: from, length: to - from});
    }

    // ---- scanning for data ----

    /** Returns the address of the first non-zero byte, or `end` if there is none. Reads only the chunks that have ever
     *  been written. */
    private async findUsed(from: bigint, end: bigint): Promise<bigint> {
        const zeros = Buffer.alloc(SCAN_BYTES); // one bulk comparison is much faster than testing each byte
        const findNonZero = (data: Buffer) =>
            data.equals(zeros.subarray(0, data.length)) ? -1 : data.findIndex((byte) => byte !== 0);
        const chunk = BigInt(SCAN_BYTES),
            k = this.context.segmentSize;
        for (let at = from; at < end; ) {
            const first = (at / PAGE) * PAGE,
                until = least(end, (at / k + 1n) * k, first + MAP_CHUNKS * chunk);
            const written =
                until - at > chunk
                    ? await this.grid.countWrittenPages(first, roundUp(until, PAGE) - first, chunk, this.options)
                    : undefined;
            for (let index = 0; at < until; index++) {
                const next = least(until, first + BigInt(index + 1) * chunk),
                    used = written?.[index] === 0 ? next : await this.scan(at, next, findNonZero);
                if (used < next) return used;
                at = next;
            }
        }
        return end;
    }

    /** Returns the start of the first run of zero pages that covers the full pages of `length`, or `end` if there is
     *  none. Shorter gaps could not hold the region. */
    private async findUnused(from: bigint, end: bigint, length: bigint): Promise<bigint> {
        const page = Number(PAGE),
            zeros = Buffer.alloc(page),
            runBytes = (length / PAGE) * PAGE;
        let next = roundUp(from, PAGE),
            first = next;
        const stopped = await this.scan(next, end, (data) => {
            for (let at = 0; at < data.length; at += page) {
                next += PAGE;
                if (!data.subarray(at, at + page).equals(zeros)) first = next;
                else if (next - first >= runBytes) return at;
            }
            return -1;
        });
        return stopped < end ? first : end;
    }

    private async scan(from: bigint, end: bigint, find: (data: Buffer) => number): Promise<bigint> {
        for (let at = from; at < end; at += BigInt(SCAN_BYTES)) {
            const data = await this.grid.read(
                at,
                toLength(end - at < BigInt(SCAN_BYTES) ? end - at : SCAN_BYTES),
                this.options,
            );
            const found = find(data);
            if (found >= 0) return at + BigInt(found);
        }
        return end;
    }
}
