// SPDX-License-Identifier: Apache-2.0
// Names for ranges of the grid: the directory, read and changed through the calls that everybody has.
import type {Context} from "../base/context.js";
import {crc32} from "../base/crc32.js";
import {fail, hasStatus, McompError} from "../base/errors.js";
import {type Integer, roundUp, toBigInt, toLength} from "../base/split.js";
import type {CallOptions} from "../conn/call.js";
import type {Grid} from "../grid.js";
import {wholeOf} from "../structures/parts.js";
import {arrayBytes, Directory, encodeEntry, endOf, type Entry, ENTRY_BYTES, findType, HEADER_BYTES, ID_BYTES, isName, PAGE, type RegionInfo, type Span,
    State} from "./directory.js";
import {infoOf, Region} from "./region.js";

/** A region to be created by {@link Grid.createRegion}. */
export interface NewRegion {
    /** Bytes; not needed with type and shape. */
    readonly length?: Integer | undefined;
    /** It holds an array with elements of this type, as numpy names it: "<f8", "f8" or "float64". */
    readonly type?: string | undefined;
    /** Length of each dimension of the array, at most 8. */
    readonly shape?: readonly Integer[] | undefined;
    /** A power of 2 of which the address is a multiple. Default 64, for regions of 4096 bytes or more 4096. */
    readonly alignment?: Integer | undefined;
    /** Keep it on this node. Default: on any one node where it fits, otherwise across nodes. */
    readonly node?: number | undefined;
    /** Name the bytes at this address, whatever they are. They stay, also when the region is dropped. */
    readonly at?: Integer | undefined;
    /** If there is such a region, with the same length, type and shape, that is the one. Default: ALREADY_EXISTS. */
    readonly orOpen?: boolean | undefined;
}

const STAYS_ON_NODE = /^(dict|jobs|log)\//; // names of regions that hold dictionaries, queues of jobs, and logs
const HIDDEN = " (bytes that are not zero count as in use, also where they have no name)";
const LOOK_BYTES = 1 << 20; // read at once to see what is in use
const OF_FREE = 16n, GROWTH = 4n, SPREAD_UNIT = 65536n, SPREAD_LEAST = 1n << 20n, SPREAD_MOST = 256n << 20n; // of regions whose length is chosen here

function isInUse({state}: Entry): boolean {
    return state === State.IN_USE;
}

/** What the user wants, checked. */
function wish(grid: Grid, name: string, {length, type: typeName = "", shape = [], alignment, node, at}: NewRegion): Entry {
    if (!isName(name))
        throw fail("INVALID_ARGUMENT", `${JSON.stringify(name)} is not a name for a region: use 1 to 64 letters, digits and characters of '._-/', beginning `
            + "with a letter");
    const type = findType(typeName);
    const sizes = shape.map((one) => toBigInt(one, "shape")), isArray = type !== "" || sizes.length > 0, taken = isArray ? arrayBytes(type, sizes) : 0n;
    const bytes = length === undefined ? taken : toBigInt(length, "length"), address = at === undefined ? 0n : toBigInt(at, "at");
    if (bytes <= 0n || sizes.some((one) => one < 1n) || (isArray && bytes !== taken))
        throw fail("INVALID_ARGUMENT", isArray ? `an array of type ${JSON.stringify(type)} and shape [${sizes.join(", ")}] takes ${taken} bytes`
            : "a region needs a length, or type and shape of an array");
    const unit = alignment === undefined ? (at !== undefined ? 1n : bytes >= PAGE ? PAGE : 64n) : toBigInt(alignment, "alignment");
    if (unit < 1n || (unit & (unit - 1n)) !== 0n || address < 0n || address % unit !== 0n)
        throw fail("INVALID_ARGUMENT", `the alignment of ${unit} is not a power of 2, or the address ${address} no multiple of it`);
    const k = grid.config.segmentSize;
    if (node !== undefined && (!grid.config.nodes[node] || (at !== undefined && (address / k !== BigInt(node) || (address + bytes - 1n) / k !== BigInt(node)))))
        throw fail("INVALID_ARGUMENT", `there is no node ${node}, or the bytes do not all lie there`);
    return {place: 0, state: State.IN_USE, id: 0n, name, address, length: bytes, type, shape: sizes, alignment: unit, createdNs: BigInt(Date.now()) * 1000000n,
        inPlace: at !== undefined, oneNode: node !== undefined};
}

/** Of a dictionary, queue or log: by the name without its prefix, as in all clients, so that what has the same name is on the same node. */
function hashName(region: string): number {
    return crc32(Buffer.from(region.slice(region.indexOf("/") + 1)));
}

/** How a region on a single node is to be made. */
export interface NewPart {
    /** undefined: a sixteenth of the free memory of the node, from 1 to 256 MiB, with room to grow if that can be. */
    readonly length: bigint | undefined;
    /** It goes so many nodes behind the one that its name says. */
    readonly skip: number;
    /** It exists only together with this one. */
    readonly beside: RegionInfo | undefined;
    /** Called before anything is made on a node. If it fails, nothing is. */
    readonly check: (node: number) => Promise<void>;
}

/** The regions of a grid. The options are those of each call that it takes. */
export class Regions {
    /** defaultMs: of calls whose options do not have a time-out. */
    constructor(private readonly grid: Grid, private readonly context: Context, private readonly defaultMs: number, private readonly options: CallOptions) {}

    private open(entry: Entry): Region {
        return new Region(this.grid, this.context, this.defaultMs, entry);
    }

    /** The directory as it was at one instant. Errors: McompError NOT_FOUND: there is none. */
    private async load(): Promise<Directory> {
        const {grid, options} = this, {size, config} = grid, piece = Math.floor(config.maxMessage / ENTRY_BYTES) * ENTRY_BYTES;
        try {
            for (let header = await grid.read(size - PAGE, HEADER_BYTES, options); ;) {
                const directory = Directory.of(size, config.segmentSize, header), data = Buffer.alloc(directory.used * ENTRY_BYTES);
                for (let at = 0; at < data.length; at += piece) // each entry in one request
                    await grid.readInto(directory.top - BigInt(data.length - at), data.subarray(at, at + piece), options);
                const again = await grid.read(size - PAGE, HEADER_BYTES, options);
                if (again.equals(header))
                    return directory.decode(data);
                header = again;
            }
        } catch (error) {
            if (hasStatus(error, "PERMISSION_DENIED"))
                throw new McompError({status: error.status, node: error.node, cause: error,
                    text: `you may not read the directory of regions, which has the names: ${error.message}`});
            throw error;
        }
    }

    /** Put entries into their places. false: another client was faster, and nothing was done. */
    private async store(directory: Directory, ...entries: Entry[]): Promise<boolean> {
        const transaction = this.grid.transaction().compare(directory.top, directory.header()).write(directory.top, directory.headerWith(entries));
        for (const entry of entries)
            transaction.write(directory.addressOf(entry.place), encodeEntry(entry));
        return (await transaction.commit(this.options)).committed;
    }

    async list(): Promise<RegionInfo[]> {
        try {
            return (await this.load()).entries.filter(isInUse).map(infoOf);
        } catch (error) {
            if (hasStatus(error, "NOT_FOUND"))
                return [];
            throw error;
        }
    }

    async find(name: string): Promise<Region> {
        return this.open((await this.load()).find(name));
    }

    /** beside: as in NewPart. Errors: NOT_FOUND: that is gone. */
    async create(name: string, wanted: NewRegion, beside?: RegionInfo): Promise<Region> {
        const entry = wish(this.grid, name, wanted), used: Span[] = [];
        for (;;) {
            const directory = await this.loadOrMake();
            if (beside && directory.find(beside.name).id !== beside.id)
                throw fail("NOT_FOUND", `region ${beside.name} was dropped`);
            const there = directory.entries.find((one) => one.state === State.IN_USE && one.name === name);
            if (there) {
                if (wanted.orOpen && there.length === entry.length && there.type === entry.type && there.shape.join() === entry.shape.join())
                    return this.open(there);
                throw fail("ALREADY_EXISTS", `region ${name} exists already, with ${there.length} bytes`);
            }
            const place = directory.freePlace(), address = place === undefined ? undefined : this.choose(directory, entry, wanted.node, used);
            if (place === undefined || address === undefined) {
                if (!directory.entries.some((one) => one.state === State.DROPPED))
                    throw fail("RESOURCE_EXHAUSTED", place === undefined
                        ? "the directory of regions is full: drop one that is not needed, or keep several things in one region"
                        : `there are no ${entry.length} bytes in a row that are free${used.length > 0 ? HIDDEN : ""}: drop a region that is not needed`);
                await this.clearDropped(directory);
                continue;
            }
            const end = address + entry.length;
            await this.renew(address, end);
            const at = entry.inPlace ? end : await this.findUsed(address, end);
            if (at < end) { // somebody's, without a name
                used.push({from: at / PAGE * PAGE, to: await this.findUnused(at + 1n, directory.begin, entry.length)});
                continue;
            }
            const made = {...entry, place, address, id: directory.nextId};
            if (await this.store(directory, made))
                return this.open(made);
        }
    }

    /** Create one on a single node, or find that of a faster program. The node depends on the name, so that such regions are spread; if it is full, the next
     *  one is taken. */
    async createOnOneNode(name: string, {length, skip, beside, check}: NewPart): Promise<Region> {
        const directory = await this.loadOrMake(), {nodes, segmentSize} = this.grid.config, first = hashName(name) % nodes.length + skip;
        for (let i = 0; ; i++) { // two attempts at each node
            const node = (first + Math.floor(i / 2)) % nodes.length, chosen = directory.free(BigInt(node) * segmentSize) / OF_FREE / SPREAD_UNIT * SPREAD_UNIT;
            const bytes = length ?? (chosen < SPREAD_LEAST ? SPREAD_LEAST : chosen > SPREAD_MOST ? SPREAD_MOST : chosen);
            let alignment = SPREAD_UNIT;
            while (i % 2 === 0 && length === undefined && alignment < GROWTH * bytes) // others have such an alignment, too
                alignment *= 2n;
            await check(node);
            try {
                return await this.create(name, {length: bytes, alignment, node}, beside);
            } catch (error) {
                if (hasStatus(error, "ALREADY_EXISTS"))
                    return this.find(name);
                if (!hasStatus(error, "RESOURCE_EXHAUSTED") || i === 2 * nodes.length - 1)
                    throw error;
            }
        }
    }

    /** The address of a new region. */
    private choose(directory: Directory, entry: Entry, node: number | undefined, used: readonly Span[]): bigint | undefined {
        if (!entry.inPlace)
            return directory.choose(entry.length, entry.alignment, node, used);
        const other = directory.meets({from: entry.address, to: endOf(entry)});
        if (endOf(entry) > directory.begin)
            throw fail("OUT_OF_RANGE", `a region may take the bytes up to 0x${directory.begin.toString(16)}: behind them is the directory`);
        if (other?.state === State.IN_USE)
            throw fail("ALREADY_EXISTS", `region ${other.name} has bytes of this range`);
        return other ? undefined : entry.address;
    }

    /** Does it hold a dictionary, a queue or a log? Programs may have chosen such a name for data of their own. */
    private async holdsStructure({name, type, address, length}: Entry): Promise<boolean> {
        return STAYS_ON_NODE.test(name) && !type && length >= 5n && (await this.grid.read(address, 5, this.options)).toString("latin1") === "mcomp";
    }

    async grow(name: string, length: bigint): Promise<Region> {
        for (;;) {
            const directory = await this.load(), entry = directory.find(name), {shape, address} = entry;
            const row = entry.type ? (shape.length > 0 ? entry.length / shape[0]! : 0n) : 1n;
            if (length < entry.length || row === 0n || length % row !== 0n)
                throw fail("INVALID_ARGUMENT", `region ${name} has ${entry.length} bytes and cannot have ${length}: only more, in whole rows`);
            if (length === entry.length)
                return this.open(entry);
            const next = directory.meets({from: endOf(entry), to: directory.begin}), border = (address / directory.segmentSize + 1n) * directory.segmentSize;
            let limit = next ? next.address : directory.begin;
            limit = border < limit && (entry.oneNode || (endOf(entry) <= border && await this.holdsStructure(entry))) ? border : limit;
            if (address + length > limit && next?.state === State.DROPPED) {
                await this.clearDropped(directory, next.id);
                continue;
            }
            if (address + length <= limit) {
                await this.renew(endOf(entry), address + length);
                limit = await this.findUsed(endOf(entry), address + length);
            }
            if (address + length > limit)
                throw fail("RESOURCE_EXHAUSTED",
                    `region ${name} cannot have more than ${limit - address} bytes where it is, since those behind it are in use or on another node`);
            const grown = {...entry, length, shape: entry.type ? [length / row, ...shape.slice(1)] : []};
            if (await this.store(directory, grown))
                return this.open(grown);
        }
    }

    /** With all later parts, if it is a dictionary on several nodes. */
    async drop(name: string): Promise<void> {
        for (;;) {
            const directory = await this.load(), entry = directory.find(name), first = wholeOf(entry), inUse = directory.entries.filter(isInUse);
            if (first && inUse.some((one) => one.name === first))
                throw fail("FAILED_PRECONDITION", `region ${name} is a part of the dictionary in ${first}: drop that`);
            const dropped = [entry, ...inUse.filter((one) => wholeOf(one) === name)];
            if (!await this.store(directory, ...dropped.map((one) => ({...one, state: one.inPlace ? State.FREE : State.DROPPED}))))
                continue;
            for (const {inPlace, address, length, id} of dropped) {
                if (inPlace)
                    await this.renew(address, address + length);
                else
                    await this.clearDropped(await this.load(), id);
            }
            return;
        }
    }

    // ---- what others left ----

    /** A grid without a directory gets one. Somebody else may make it at the same time. */
    private async loadOrMake(): Promise<Directory> {
        for (;;) {
            try {
                return await this.load();
            } catch (error) {
                if (!hasStatus(error, "NOT_FOUND"))
                    throw error;
            }
            const {size, config} = this.grid, made = Directory.make(size, config.segmentSize), used = await this.findUsed(made.begin, size);
            if (used === size)
                await this.grid.transaction().compare(made.top, Buffer.alloc(HEADER_BYTES)).write(made.top, made.header()).commit(this.options);
            else if ((await this.grid.read(made.top, 8, this.options)).compare(made.header(), 0, 8) !== 0)
                throw fail("FAILED_PRECONDITION", `the directory of regions needs the grid from 0x${made.begin.toString(16)} on, and the byte at `
                    + `0x${used.toString(16)} there is not zero: move what is in use, and overwrite it with zeros`);
        }
    }

    /** Overwrite the bytes of dropped regions, or of the one with this id, with zeros, and free their places. */
    private async clearDropped(directory: Directory, id?: bigint): Promise<void> {
        const most = BigInt(Math.min(LOOK_BYTES, this.grid.config.maxMessage >> 1)), k = directory.segmentSize;
        for (const entry of directory.entries.filter((one) => one.state === State.DROPPED && (id === undefined || one.id === id))) {
            const end = endOf(entry);
            await this.renew(entry.address, end);
            for (let at = await this.findUsed(entry.address, end); at < end;) {
                const length = [most, end - at, k - at % k].reduce((a, b) => (a < b ? a : b));
                const result = await this.grid.transaction().compare(directory.addressOf(entry.place), encodeEntry(entry).subarray(0, ID_BYTES))
                    .write(at, Buffer.alloc(Number(length))).commit(this.options);
                at = result.committed ? await this.findUsed(at + length, end) : end; // else somebody has finished it
            }
            for (let done = false; !done;) {
                const now = await this.load(), mine = now.entries.find((one) => one.id === entry.id);
                done = !mine || await this.store(now, {...mine, state: State.FREE});
            }
        }
    }

    /** Have the nodes of a range begin new epochs, since its bytes change hands: before a region gets them, before it is looked whether they are zero, and
     *  after one has lost them. When it returns, nobody writes there any more for a region that is gone. */
    private async renew(from: bigint, to: bigint): Promise<void> {
        const k = this.context.segmentSize;
        for (let node = from / k; from < to && node <= (to - 1n) / k; node++)
            await this.grid.renewEpoch(Number(node), this.options);
    }

    // ---- what is in use ----

    /** The first byte that is not zero, or the end. */
    private findUsed(from: bigint, end: bigint): Promise<bigint> {
        const zeros = Buffer.alloc(LOOK_BYTES); // comparing all at once is much faster than looking at each
        return this.look(from, end, (data) => (data.equals(zeros.subarray(0, data.length)) ? -1 : data.findIndex((byte) => byte !== 0)));
    }

    /** The first of as many pages of zeros in a row as so many bytes fill, or the end. Shorter gaps are of no use to who needs these bytes. */
    private async findUnused(from: bigint, end: bigint, length: bigint): Promise<bigint> {
        const page = Number(PAGE), zeros = Buffer.alloc(page), wanted = length / PAGE * PAGE;
        let next = roundUp(from, PAGE), first = next;
        const stopped = await this.look(next, end, (data) => {
            for (let at = 0; at < data.length; at += page) {
                next += PAGE;
                if (!data.subarray(at, at + page).equals(zeros))
                    first = next;
                else if (next - first >= wanted)
                    return at;
            }
            return -1;
        });
        return stopped < end ? first : end;
    }

    private async look(from: bigint, end: bigint, find: (data: Buffer) => number): Promise<bigint> {
        for (let at = from; at < end; at += BigInt(LOOK_BYTES)) {
            const data = await this.grid.read(at, toLength(end - at < BigInt(LOOK_BYTES) ? end - at : LOOK_BYTES), this.options);
            const found = find(data);
            if (found >= 0)
                return at + BigInt(found);
        }
        return end;
    }
}
