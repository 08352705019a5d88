// SPDX-License-Identifier: Apache-2.0
// Creates, finds, grows and drops regions. The directory's node does the work (see service.ts). If it cannot
// list regions, the directory is read with ordinary reads.
import type {Context} from "../base/context.js";
import {fail, hasStatus, ignoreStatus, McompError} from "../base/errors.js";
import {encodeName} from "../base/names.js";
import {type Integer, nodeOf, toBigInt} from "../base/split.js";
import {warnOnce} from "../base/warnings.js";
import type {CallOptions} from "../conn/call.js";
import {Retries} from "../conn/retries.js";
import type {Grid} from "../grid.js";
import {firstPartOf, owningDictionary} from "../structures/parts.js";
import {
    arrayBytes,
    canonicalType,
    Directory,
    endOf,
    type Entry,
    ENTRY_BYTES,
    HEADER_BYTES,
    isValidName,
    PAGE,
    type RegionInfo,
    shownName,
    State,
    validateName,
} from "./directory.js";
import {infoOf, Region} from "./region.js";
import {type Created, type CreateFields, type DropKind, type RegionService, uniqueCreationTime} from "./service.js";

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
    /** Open the region if it exists with the same length, type and shape, or has grown from them. By default, that
     *  fails with ALREADY_EXISTS. */
    readonly orOpen?: boolean | undefined;
}

const STRUCTURE_NAME = /^(dict|jobs|log)\//; // region names of dictionaries, job queues and logs
const IDENTITY = ["id", "name", "address", "createdNs"] as const; // the id alone is reused after a restore
const CONTENDED = "other clients keep changing the region directory";
// limits how often a client tries to create a name that is taken, but that it then cannot find
const CREATE_ATTEMPTS = 3;

function isInUse({state}: Entry): boolean {
    return state === State.IN_USE;
}

/** Returns true if a region is where the options ask for it. */
function isPlacedAs({address}: Entry, {node, alignment = 1}: NewRegion, segmentSize: bigint): boolean {
    return (node === undefined || address / segmentSize === BigInt(node)) && address % BigInt(alignment) === 0n;
}

/** Returns true if two regions differ at most as growth changes them: in their length and first dimension. */
function hasSameRows(a: Entry, b: Entry): boolean {
    return (
        a.type === b.type && a.shape.length === b.shape.length && a.shape.slice(1).join() === b.shape.slice(1).join()
    );
}

function formatLayout({type, shape, length}: Entry): string {
    return type ? `type ${type} and shape [${shape.join(", ")}]` : `${length} bytes`;
}

/** Validates the options of a new region, and returns them as a directory entry. */
function buildEntry(
    grid: Grid,
    name: string,
    {length, type: typeName = "", shape = [], alignment, node, at}: NewRegion,
): Entry {
    validateName(name);
    const type = canonicalType(typeName);
    if (typeName !== "" && type === "")
        throw fail(
            "INVALID_ARGUMENT",
            `${JSON.stringify(typeName)} is not the type of an array's elements: write it as NumPy does, such as f8, uint8 or >i4`,
        );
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
    const unit = alignment === undefined ? 1n : toBigInt(alignment, "alignment");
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
        createdNs: uniqueCreationTime(),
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

    /** Makes sure that the nodes of all entries are known. */
    private async learnNodes(directory: Directory): Promise<Directory> {
        const {grid} = this,
            findBeyond = () => directory.entries.find((entry) => endOf(entry) > grid.totalSize);
        if (findBeyond()) await grid.refreshNodes(this.options);
        const beyond = findBeyond();
        if (beyond)
            throw fail(
                "DATA_LOSS",
                `entry ${beyond.slot} of the region directory is damaged: the grid has no node at its address ` +
                    `0x${beyond.address.toString(16)}`,
            );
        return directory;
    }

    async list(): Promise<RegionInfo[]> {
        return (await this.entries()).map(infoOf);
    }

    /** The `fallback` that lets all known nodes answer. Not for locks. */
    get anyNode(): number[] {
        return [...this.context.nodes.listed.keys()];
    }

    /** Returns at least the entries of a region and of its other parts, or all entries if the name is empty or invalid.
     *  While the directory's node does not respond, the `fallback` nodes may answer. Errors: NOT_FOUND if there is no
     *  directory. */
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

    async create(name: string, spec: NewRegion): Promise<Region> {
        const {grid} = this,
            entry = buildEntry(grid, name, spec),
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
        const found = existing ?? (await this.requestRegion(name, fields, orOpen)).entry;
        return this.openExisting(found, entry, spec);
    }

    /** Asks the directory's node to create a region. With `orOpen`, returns the existing entry if the name is taken. */
    async requestRegion(name: string, fields: CreateFields, orOpen: boolean): Promise<Created> {
        for (let attempt = 1; ; attempt++) {
            try {
                const created = await this.service.create(name, fields);
                if (endOf(created.entry) > this.grid.totalSize) await this.grid.refreshNodes(this.options);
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
        if (isOurs || (spec.orOpen && hasSameRows(existing, entry) && existing.length >= entry.length)) {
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
        throw fail(
            "ALREADY_EXISTS",
            `region ${entry.name} exists already, with ${formatLayout(existing)}, not ${formatLayout(entry)}: ` +
                `${hasSameRows(existing, entry) ? "grow" : "drop"} it, or choose another name`,
        );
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
                {shape} = entry;
            const row = entry.type ? (shape.length > 0 ? entry.length / shape[0]! : 0n) : 1n;
            if (length < entry.length || row === 0n || length % row !== 0n)
                throw fail(
                    "INVALID_ARGUMENT",
                    `region ${name} has ${entry.length} bytes and cannot have ${length}: only more, in whole rows`,
                );
            if (length === entry.length) return this.open(entry);
            // NOT_FOUND means that the region has been moved or dropped since it was looked up.
            if (await this.service.grow(entry, length).catch(ignoreStatus("NOT_FOUND"))) return this.find(name);
        }
    }

    /** Drops a region. For a multi-node dictionary, also drops its other parts. Errors: NOT_FOUND; FAILED_PRECONDITION
     *  if it holds other data than `kind`. */
    async drop(name: string, kind: DropKind = "region"): Promise<void> {
        try {
            const {directory, entry} = await this.findEntry(name);
            const others = directory.entries.filter((item) => owningDictionary(item) === entry.name);
            const bytes = others.reduce((sum, {length}) => sum + length, entry.length);
            await this.service.drop(entry, bytes, kind);
        } finally {
            this.context.nearCaches?.get(shownName(name))?.invalidate();
        }
    }
}
