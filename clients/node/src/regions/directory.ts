// SPDX-License-Identifier: Apache-2.0
// The directory of regions as bytes, from its description: docs/regions.md. No I/O.
import {fail} from "../base/errors.js";
import {roundUp} from "../base/split.js";
import {distance} from "../base/suggest.js";

export const PAGE = 4096n, HEADER_BYTES = 40, ENTRY_BYTES = 256, ID_BYTES = 12;
const MAGIC = "mcompdir", FORMAT = 1, PLACES_MAX = 1008, DIMENSIONS_MAX = 8;
const NAME = /^[A-Za-z][A-Za-z0-9._/-]{0,63}$/;
const TYPE = /^[<>|](?:[biufcSV]([1-9]\d*)|U([1-9]\d*)|[mM]([1-9]\d*)(?:\[[A-Za-z0-9]+\])?)$/;

export enum State { FREE = 0, IN_USE = 1, DROPPED = 2 }
enum Flag { IN_PLACE = 1, ONE_NODE = 2 }

/** A range of the grid with a name. */
export interface RegionInfo {
    readonly name: string;
    /** Of its first byte. */
    readonly address: bigint;
    /** Bytes. */
    readonly length: bigint;
    /** Of the elements of the array that it holds, as numpy writes it, "<f8"; "": it holds none. */
    readonly type: string;
    /** Length of each dimension of the array. */
    readonly shape: readonly bigint[];
    /** Never used twice in a grid. */
    readonly id: bigint;
    readonly alignment: bigint;
    /** Nanoseconds since 1970, by its creator's clock. */
    readonly createdNs: bigint;
    /** It was created with `at`: its bytes stay when it is dropped. */
    readonly inPlace: boolean;
    /** It was created with `node`, and never reaches beyond that. */
    readonly oneNode: boolean;
}

/** A place that is not free. */
export interface Entry extends RegionInfo {
    readonly place: number;
    readonly state: State;
}

export interface Span {
    readonly from: bigint;
    readonly to: bigint;
}

export function isName(name: string): boolean {
    return NAME.test(name);
}

/** Bytes of an element; 0: this is no type. */
export function typeBytes(type: string): bigint {
    const match = type.length <= 24 ? TYPE.exec(type) : null, bytes = BigInt(match?.[1] ?? match?.[2] ?? match?.[3] ?? 0);
    return bytes >= 1n << 31n ? 0n : match?.[2] === undefined ? bytes : 4n * bytes;
}

/** The names of numpy for numbers on 64-bit Linux. */
const NUMBERS = new Map(Object.entries({
    b1: "? bool", i1: "b byte int8", u1: "B ubyte uint8", i2: "h short int16", u2: "H ushort uint16", i4: "i intc int32", u4: "I uintc uint32",
    i8: "l q p int long longlong intp int64", u8: "L Q P uint ulong ulonglong uintp uint64", f2: "e half float16", f4: "f single float32",
    f8: "d double float float64", f16: "g longdouble float128", c8: "F csingle complex64", c16: "D cdouble complex complex128", c32: "G clongdouble complex256",
}).flatMap(([code, names]) => [code, ...names.split(" ")].map((name) => [name, code])));

/** The exact notation of numpy, "<f8", of what it also calls "f8", "float64" or "double". What is no type stays as it is. */
export function findType(name: string): string {
    const [, order, rest = ""] = /^([<>=|]?)(.*)$/.exec(name) ?? [], time = /^(?:(datetime64|M8)|timedelta64|m8)(.*)$/.exec(rest);
    const code = NUMBERS.get(rest) ?? (time ? `${time[1] ? "M8" : "m8"}${time[2]}` : /^[SUV]/.test(rest) ? rest : undefined);
    const found = code && `${/^([biu]1$|[SV])/.test(code) ? "|" : order === ">" ? ">" : "<"}${code}`;
    return !typeBytes(name) && found && typeBytes(found) ? found : name;
}

export function arrayBytes(type: string, shape: readonly bigint[]): bigint {
    return shape.length > DIMENSIONS_MAX ? 0n : shape.reduce((all, length) => all * length, typeBytes(type));
}

export function endOf({address, length}: {readonly address: bigint; readonly length: bigint}): bigint {
    return address + length;
}

export function encodeEntry(entry: Entry): Buffer {
    const out = Buffer.alloc(ENTRY_BYTES);
    if (entry.state === State.FREE)
        return out;
    out.writeBigUInt64LE(entry.id, 0);
    out.writeUInt32LE(entry.state, 8);
    out.writeUInt32LE((entry.inPlace ? Flag.IN_PLACE : 0) | (entry.oneNode ? Flag.ONE_NODE : 0), 12);
    [entry.address, entry.length, entry.alignment, entry.createdNs].forEach((value, i) => out.writeBigUInt64LE(value, 16 + 8 * i));
    out.write(entry.type, 48, "latin1");
    out.writeUInt32LE(entry.shape.length, 72);
    out.write(entry.name, 80, "latin1");
    entry.shape.forEach((length, i) => out.writeBigUInt64LE(length, 144 + 8 * i));
    return out;
}

/** Bytes that a grid gets instead of those of a snapshot. */
export interface Patch {
    readonly address: bigint;
    readonly data: Buffer;
}

/** Of a new directory. */
function newPlaces(segmentSize: bigint): number {
    const most = BigInt(PLACES_MAX * ENTRY_BYTES) / PAGE + 1n, wanted = segmentSize / 16n / PAGE, pages = wanted < 2n ? 2n : wanted > most ? most : wanted;
    return Number((pages - 1n) * PAGE) / ENTRY_BYTES;
}

/** What the header says and, once decode() was called, the entries in the order of their addresses. */
export class Directory {
    /** Address of the header. */
    readonly top: bigint;
    entries: Entry[] = [];

    constructor(readonly size: bigint, readonly segmentSize: bigint, readonly places: number, readonly used = 0, readonly generation = 1n,
                readonly nextId = 1n) {
        this.top = size - PAGE;
    }

    /** Errors: McompError NOT_FOUND: there is none; FAILED_PRECONDITION: a later format; DATA_LOSS. */
    static of(size: bigint, segmentSize: bigint, header: Buffer): Directory {
        if (header.toString("latin1", 0, 8) !== MAGIC)
            throw fail("NOT_FOUND", "the grid has no regions yet");
        if (header.readUInt32LE(8) !== FORMAT)
            throw fail("FAILED_PRECONDITION", `the grid's directory of regions has format ${header.readUInt32LE(8)}, and this package knows only format `
                + `${FORMAT}: update it`);
        const places = header.readUInt32LE(12), used = header.readUInt32LE(32), nextId = header.readBigUInt64LE(24);
        if (places === 0 || used > places || nextId === 0n || BigInt(places * ENTRY_BYTES) + PAGE > segmentSize)
            throw fail("DATA_LOSS", "the directory of regions is damaged: a program wrote over its header, the last 4096 bytes of the grid");
        return new Directory(size, segmentSize, places, used, header.readBigUInt64LE(16), nextId);
    }

    /** For a grid that has none. */
    static make(size: bigint, segmentSize: bigint): Directory {
        const places = newPlaces(segmentSize);
        if (segmentSize < BigInt(places * ENTRY_BYTES) + PAGE)
            throw fail("FAILED_PRECONDITION", "the grid has no room for a directory of regions: its nodes need a segment_size of 8 KiB or more");
        return new Directory(size, segmentSize, places);
    }

    /** What changes if the bytes of the directory's grid become the first ones of a grid of another shape: the directory has to go to the end of that one.
     *  Errors: McompError FAILED_PRECONDITION: there is no room for it. */
    moved(size: bigint, segmentSize: bigint): Patch[] {
        const {used, generation, nextId, begin, entries} = this, usual = newPlaces(segmentSize), fit = Number((segmentSize - PAGE) / BigInt(ENTRY_BYTES));
        const isFree = new Directory(size, segmentSize, usual).begin >= begin; // no region is there
        const places = Math.min(isFree ? Math.max(usual, this.places) : this.places, fit);
        if (places < used)
            throw fail("FAILED_PRECONDITION", `the directory of regions has ${used} entries, and a node of this grid has room for only ${places}`);
        if (size === this.size && places === this.places)
            return [];
        const moved = new Directory(size, segmentSize, places, used, generation + 1n, nextId), data = Buffer.alloc(Number(size - moved.begin));
        for (const entry of entries)
            encodeEntry(entry).copy(data, Number(moved.addressOf(entry.place) - moved.begin));
        moved.header().copy(data, Number(moved.top - moved.begin));
        const end = moved.begin < this.size ? moved.begin : this.size;
        return [{address: begin, data: Buffer.alloc(Number(end - begin))}, {address: moved.begin, data}];
    }

    header(): Buffer {
        const out = Buffer.alloc(HEADER_BYTES);
        out.write(MAGIC, "latin1");
        out.writeUInt32LE(FORMAT, 8);
        out.writeUInt32LE(this.places, 12);
        out.writeBigUInt64LE(this.generation, 16);
        out.writeBigUInt64LE(this.nextId, 24);
        out.writeUInt32LE(this.used, 32);
        return out;
    }

    /** That of the directory once these entries are in their places. */
    headerWith(entries: readonly Entry[]): Buffer {
        const nextId = entries.reduce((next, {id}) => (id < next ? next : id + 1n), this.nextId);
        return new Directory(this.size, this.segmentSize, this.places, Math.max(this.used, ...entries.map(({place}) => place + 1)), this.generation + 1n,
            nextId).header();
    }

    /** Where it begins, and the part of the grid ends in which regions lie. */
    get begin(): bigint {
        return (this.top - BigInt(this.places * ENTRY_BYTES)) / PAGE * PAGE;
    }

    addressOf(place: number): bigint {
        return this.top - BigInt((place + 1) * ENTRY_BYTES);
    }

    /** Take the entries of all places that were ever used, the last place first. Errors: McompError DATA_LOSS. */
    decode(data: Buffer): this {
        this.entries = [];
        for (let place = 0; place < this.used; place++) {
            const at = data.length - (place + 1) * ENTRY_BYTES, entry = this.decodeEntry(place, data.subarray(at, at + ENTRY_BYTES));
            if (entry)
                this.entries.push(entry);
        }
        this.entries.sort((a, b) => (a.address < b.address ? -1 : 1));
        return this;
    }

    private decodeEntry(place: number, data: Buffer): Entry | undefined {
        const id = data.readBigUInt64LE(0), state = data.readUInt32LE(8), flags = data.readUInt32LE(12), dimensions = data.readUInt32LE(72);
        if (id === 0n && state === State.FREE)
            return undefined;
        const text = (from: number, to: number) => data.toString("latin1", from, to).replace(/\0+$/, "");
        const shape = Array.from({length: Math.min(dimensions, DIMENSIONS_MAX)}, (_, i) => data.readBigUInt64LE(144 + 8 * i));
        const entry: Entry = {place, state, id, name: text(80, 144), type: text(48, 72), shape, address: data.readBigUInt64LE(16),
            length: data.readBigUInt64LE(24), alignment: data.readBigUInt64LE(32), createdNs: data.readBigUInt64LE(40),
            inPlace: (flags & Flag.IN_PLACE) !== 0, oneNode: (flags & Flag.ONE_NODE) !== 0};
        if (id === 0n || (state !== State.IN_USE && state !== State.DROPPED) || !isName(entry.name) || dimensions > DIMENSIONS_MAX || entry.length === 0n
            || endOf(entry) > this.begin || (entry.type ? arrayBytes(entry.type, shape) !== entry.length : dimensions > 0))
            throw fail("DATA_LOSS", `entry ${place} of the directory of regions is damaged: a program wrote over it`);
        return entry;
    }

    /** Errors: McompError NOT_FOUND, with the nearest name there is. */
    find(name: string): Entry {
        const named = this.entries.filter((entry) => entry.state === State.IN_USE), found = named.find((entry) => entry.name === name);
        if (found)
            return found;
        const [nearest] = named.map((entry) => ({name: entry.name, far: distance(name, entry.name)})).sort((a, b) => a.far - b.far);
        const hint = nearest && nearest.far <= name.length / 3 + 1 ? `: did you mean ${nearest.name}?` : "";
        throw fail("NOT_FOUND", `there is no region ${JSON.stringify(name)}${hint}`);
    }

    /** For another entry; undefined: all are taken. */
    freePlace(): number | undefined {
        const taken = new Set(this.entries.map((entry) => entry.place));
        for (let place = 0; place < this.places; place++) {
            if (!taken.has(place))
                return place;
        }
        return undefined;
    }

    /** Bytes of a node that belong to no region. from: where the node begins. */
    free(from: bigint): bigint {
        const to = from + this.segmentSize < this.begin ? from + this.segmentSize : this.begin;
        const taken = this.entries.map((entry) => (endOf(entry) < to ? endOf(entry) : to) - (entry.address > from ? entry.address : from));
        return taken.reduce((left, bytes) => left - (bytes > 0n ? bytes : 0n), to - from);
    }

    /** The first that has a byte of [from, to). */
    meets({from, to}: Span): Entry | undefined {
        return this.entries.find((entry) => entry.address < to && endOf(entry) > from);
    }

    /** Where a new region goes: on one node, or, if that cannot be, anywhere. used: bytes without a name that are in use. */
    choose(length: bigint, alignment: bigint, node: number | undefined, used: readonly Span[] = []): bigint | undefined {
        const taken = [...this.entries.map((entry) => ({from: entry.address, to: endOf(entry)})), ...used].sort((a, b) => (a.from < b.from ? -1 : 1));
        const k = this.segmentSize, ranges: Span[] = [];
        for (let from = 0n; from < this.begin; from += k) {
            if (node === undefined || BigInt(node) === from / k)
                ranges.push({from, to: from + k < this.begin ? from + k : this.begin});
        }
        if (node === undefined)
            ranges.push({from: 0n, to: this.begin});
        for (const {from, to} of ranges) {
            let at = roundUp(from, alignment);
            for (const span of taken) {
                if (span.from < at + length && span.to > at)
                    at = roundUp(span.to, alignment);
            }
            if (at + length <= to)
                return at;
        }
        return undefined;
    }
}
