// SPDX-License-Identifier: Apache-2.0
// Encodes and decodes the region directory, whose format is in docs/internals/regions.md. Does no I/O.
import {NODES_MAX} from "../base/config.js";
import {fail} from "../base/errors.js";
import {isValidName, NAME_BYTES_MAX, shownName, STORED_NAME, storedName} from "../base/names.js";
import {editDistance} from "../base/suggest.js";

export const PAGE = 4096n,
    HEADER_BYTES = 40,
    ENTRY_BYTES = 256;
const MAGIC = "mcompdir",
    FORMAT = 1,
    SLOTS_MAX = 1008,
    DIMENSIONS_MAX = 8;
/** Offsets of the fields that an extended entry stores elsewhere. */
export const PLAIN_FIELDS = {address: 16, length: 24, type: 48, dimensions: 72},
    EXTENDED_FIELDS = {address: 208, length: 216, type: 224, dimensions: 76};
const HASHES_AT = 248;
const TYPE = /^[<>|](?:[biufcSV]([1-9]\d*)|U([1-9]\d*)|[mM]([1-9]\d*)(?:\[[A-Za-z0-9]+\])?)$/;
const NUMPY_TYPE =
    /^[<>|](?:b1|[iu][1248]|f(?:[248]|16)|c(?:8|16|32)|[SUV]\d+|[mM]8(?:\[\d{0,9}(?:[YMWDhm]|[munpfa]?s)\])?)$/;

export enum State {
    FREE = 0,
    IN_USE = 1,
    DROPPED = 2,
}
export enum Flag {
    IN_PLACE = 1,
    ONE_NODE = 2,
    PROTECTED = 4,
    EXTENDED = 8,
    SUSPECT = 16,
}

/** Describes a region: a named range of the grid. */
export interface RegionInfo {
    readonly name: string;
    /** Address of the first byte. */
    readonly address: bigint;
    /** Length in bytes. */
    readonly length: bigint;
    /** Element type of the array in the region, in NumPy notation such as "<f8". Empty if the region is not an
     *  array. */
    readonly type: string;
    /** Length of each dimension of the array. */
    readonly shape: readonly bigint[];
    /** Unique id, never reused within a grid. */
    readonly id: bigint;
    readonly alignment: bigint;
    /** Creation time in nanoseconds since 1970, by the creating client's clock. */
    readonly createdNs: bigint;
    /** True if the region was created with `at`. Its bytes are then preserved when it is dropped. */
    readonly inPlace: boolean;
    /** True if the region was created with `node`. It then never extends beyond that node. */
    readonly oneNode: boolean;
}

/** The first and the last hash of the keys in a part of a dictionary. */
export interface HashRange {
    readonly first: number;
    readonly last: number;
}

/** An occupied slot of the directory. */
export interface Entry extends RegionInfo {
    readonly slot: number;
    readonly state: State;
    /** True if the hash range is valid, and the entry may be extended. */
    readonly isProtected?: boolean | undefined;
    /** True if a recovery could not verify whose data the region holds. It then grants no rights by name. */
    readonly isSuspect?: boolean | undefined;
    /** Set for a part of a split dictionary. */
    readonly hashes?: HashRange | undefined;
    /** The address of the placeholder if the entry is extended, which means that the region is on added nodes. */
    readonly placeholder?: bigint | undefined;
}

export {isValidName, shownName, storedName};

/** Throws INVALID_ARGUMENT unless the name is valid. */
export function validateName(name: string): void {
    if (!isValidName(name))
        throw fail(
            "INVALID_ARGUMENT",
            `${JSON.stringify(name)} is not a name for a region: use 1 to ${NAME_BYTES_MAX} bytes of UTF-8 text without control characters`,
        );
}

/** Returns the size in bytes of one element of a NumPy type, or 0 if the type is invalid. */
export function typeBytes(type: string): bigint {
    const match = type.length <= 24 ? TYPE.exec(type) : null,
        bytes = BigInt(match?.[1] ?? match?.[2] ?? match?.[3] ?? 0);
    return bytes >= 1n << 31n ? 0n : match?.[2] === undefined ? bytes : 4n * bytes;
}

/** NumPy's aliases for numeric types on 64-bit Linux. */
const TYPE_ALIASES = new Map(
    Object.entries({
        b1: "? bool",
        i1: "b byte int8",
        u1: "B ubyte uint8",
        i2: "h short int16",
        u2: "H ushort uint16",
        i4: "i intc int32",
        u4: "I uintc uint32",
        i8: "l q p int long longlong intp int64",
        u8: "L Q P uint ulong ulonglong uintp uint64",
        f2: "e half float16",
        f4: "f single float32",
        f8: "d double float float64",
        f16: "g longdouble float128",
        c8: "F csingle complex64",
        c16: "D cdouble complex complex128",
        c32: "G clongdouble complex256",
    }).flatMap(([code, names]) => [code, ...names.split(" ")].map((name) => [name, code])),
);

/** Returns true if NumPy has this type string. The directory's format also allows others, such as "<f1". */
function isNumpyType(type: string): boolean {
    return NUMPY_TYPE.test(type) && typeBytes(type) > 0n;
}

/** Converts a NumPy alias such as "f8", "float64" or "double" to its canonical form, "<f8". Returns "" for an
 *  unknown name. */
export function canonicalType(name: string): string {
    if (isNumpyType(name)) return name;
    const [, order, rest = ""] = /^([<>=|]?)(.*)$/.exec(name) ?? [],
        time = /^(?:(datetime64|M8)|timedelta64|m8)(.*)$/.exec(rest);
    const code =
        TYPE_ALIASES.get(rest) ??
        (time ? `${time[1] ? "M8" : "m8"}${time[2]}` : /^[SUV]/.test(rest) ? rest : undefined);
    const found = code && `${/^([biu]1$|[SV])/.test(code) ? "|" : order === ">" ? ">" : "<"}${code}`;
    return found && isNumpyType(found) ? found : "";
}

export function arrayBytes(type: string, shape: readonly bigint[]): bigint {
    return shape.length > DIMENSIONS_MAX ? 0n : shape.reduce((all, length) => all * length, typeBytes(type));
}

export function endOf({address, length}: {readonly address: bigint; readonly length: bigint}): bigint {
    return address + length;
}

/** Returns the address of a slot, given the size of the initial nodes. */
export function slotAddress(size: bigint, slot: number): bigint {
    return size - PAGE - BigInt((slot + 1) * ENTRY_BYTES);
}

/** Returns the offsets of an entry's fields. */
export function fieldsOf({placeholder}: Entry): typeof PLAIN_FIELDS {
    return placeholder === undefined ? PLAIN_FIELDS : EXTENDED_FIELDS;
}

/** Returns true if the list has this entry, unchanged. */
export function hasEntry(entries: readonly Entry[], entry: Entry): boolean {
    return entries.some((other) => other.slot === entry.slot && encodeEntry(other).equals(encodeEntry(entry)));
}

export function encodeEntry(entry: Entry): Buffer {
    const out = Buffer.alloc(ENTRY_BYTES);
    if (entry.state === State.FREE) return out;
    out.writeBigUInt64LE(entry.id, 0);
    out.writeUInt32LE(entry.state, 8);
    const {placeholder, hashes} = entry,
        isExtended = placeholder !== undefined,
        at = fieldsOf(entry);
    out.writeUInt32LE(
        (entry.inPlace ? Flag.IN_PLACE : 0) |
            (entry.oneNode ? Flag.ONE_NODE : 0) |
            (entry.isProtected ? Flag.PROTECTED : 0) |
            (isExtended ? Flag.EXTENDED : 0) |
            (entry.isSuspect ? Flag.SUSPECT : 0),
        12,
    );
    // in an extended entry, the usual fields describe one byte of the placeholder
    [placeholder ?? 0n, 1n, entry.alignment, entry.createdNs].forEach((value, i) =>
        out.writeBigUInt64LE(value, 16 + 8 * i),
    );
    out.writeBigUInt64LE(entry.address, at.address);
    out.writeBigUInt64LE(entry.length, at.length);
    out.write(entry.type, at.type, "latin1");
    out.writeUInt32LE(entry.shape.length, at.dimensions);
    out.writeUInt32LE(hashes?.first ?? 0, HASHES_AT);
    out.writeUInt32LE(hashes?.last ?? 0, HASHES_AT + 4);
    out.write(storedName(entry.name), 80, "latin1");
    entry.shape.forEach((length, i) => out.writeBigUInt64LE(length, 144 + 8 * i));
    return out;
}

/** Bytes to restore in place of the snapshot's own. */
export interface Patch {
    readonly address: bigint;
    readonly data: Buffer;
}

/** Returns the number of slots for a new directory. */
function defaultSlotCount(segmentSize: bigint): number {
    const maxPages = BigInt(SLOTS_MAX * ENTRY_BYTES) / PAGE + 1n,
        preferred = segmentSize / 16n / PAGE;
    const pages = preferred < 2n ? 2n : preferred > maxPages ? maxPages : preferred;
    return Number((pages - 1n) * PAGE) / ENTRY_BYTES;
}

/** The directory's header fields and, after decode(), its entries in address order. */
export class Directory {
    /** Address of the header. */
    readonly top: bigint;
    entries: Entry[] = [];
    /** True if the entries come from the name table of another node than the directory's. */
    isCached = false;

    constructor(
        readonly size: bigint,
        readonly segmentSize: bigint,
        readonly slots: number,
        readonly used = 0,
        readonly generation = 1n,
        readonly nextId = 1n,
    ) {
        this.top = size - PAGE;
    }

    /** Parses a header. Errors: McompError NOT_FOUND if the grid has no directory; FAILED_PRECONDITION if its format is
     *  newer; DATA_LOSS. */
    static fromHeader(size: bigint, segmentSize: bigint, header: Buffer): Directory {
        if (header.toString("latin1", 0, 8) !== MAGIC) throw fail("NOT_FOUND", "the grid has no regions yet");
        if (header.readUInt32LE(8) !== FORMAT)
            throw fail(
                "FAILED_PRECONDITION",
                `the grid's region directory has format ${header.readUInt32LE(8)}, and this package knows only format ` +
                    `${FORMAT}: update it`,
            );
        const slots = header.readUInt32LE(12),
            used = header.readUInt32LE(32),
            nextId = header.readBigUInt64LE(24);
        if (slots === 0 || used > slots || nextId === 0n || BigInt(slots * ENTRY_BYTES) + PAGE > segmentSize)
            throw fail(
                "DATA_LOSS",
                "the region directory is damaged: a program wrote over its header, the last 4096 bytes of the grid",
            );
        return new Directory(size, segmentSize, slots, used, header.readBigUInt64LE(16), nextId);
    }

    /** Returns the patches that move the directory to the end of a grid of a different shape, for restoring a snapshot
     *  into that grid. Errors: McompError FAILED_PRECONDITION if the directory does not fit. */
    relocationPatches(size: bigint, segmentSize: bigint): Patch[] {
        const {used, generation, nextId, start, entries} = this,
            defaultSlots = defaultSlotCount(segmentSize);
        const fit = Number((segmentSize - PAGE) / BigInt(ENTRY_BYTES));
        // no region can overlap a directory of the default size
        const isFree = new Directory(size, segmentSize, defaultSlots).start >= start;
        const slots = Math.min(isFree ? Math.max(defaultSlots, this.slots) : this.slots, fit);
        if (slots < used)
            throw fail(
                "FAILED_PRECONDITION",
                `the region directory has ${used} entries, and a node of this grid has space for only ${slots}`,
            );
        if (size === this.size && slots === this.slots) return [];
        const moved = new Directory(size, segmentSize, slots, used, generation + 1n, nextId),
            data = Buffer.alloc(Number(size - moved.start));
        for (const entry of entries) encodeEntry(entry).copy(data, Number(moved.addressOf(entry.slot) - moved.start));
        moved.header().copy(data, Number(moved.top - moved.start));
        const end = moved.start < this.size ? moved.start : this.size;
        return [
            {address: start, data: Buffer.alloc(Number(end - start))},
            {address: moved.start, data},
        ];
    }

    header(): Buffer {
        const out = Buffer.alloc(HEADER_BYTES);
        out.write(MAGIC, "latin1");
        out.writeUInt32LE(FORMAT, 8);
        out.writeUInt32LE(this.slots, 12);
        out.writeBigUInt64LE(this.generation, 16);
        out.writeBigUInt64LE(this.nextId, 24);
        out.writeUInt32LE(this.used, 32);
        return out;
    }

    /** The directory's lowest address. All regions on the initial nodes are below it. */
    get start(): bigint {
        return ((this.top - BigInt(this.slots * ENTRY_BYTES)) / PAGE) * PAGE;
    }

    addressOf(slot: number): bigint {
        return slotAddress(this.size, slot);
    }

    /** Decodes all slots that were ever used. `data` has the highest slot first. Errors: McompError DATA_LOSS. */
    decode(data: Buffer): this {
        this.entries = [];
        for (let slot = 0; slot < this.used; slot++) {
            const at = data.length - (slot + 1) * ENTRY_BYTES,
                entry = this.decodeEntry(slot, data.subarray(at, at + ENTRY_BYTES));
            if (entry) this.entries.push(entry);
        }
        this.entries.sort((a, b) => (a.address < b.address ? -1 : 1));
        return this;
    }

    /** Decodes one slot, or returns undefined if it is free. Errors: McompError DATA_LOSS. */
    decodeEntry(slot: number, data: Buffer): Entry | undefined {
        const id = data.readBigUInt64LE(0),
            state = data.readUInt32LE(8),
            flags = data.readUInt32LE(12);
        if (id === 0n && state === State.FREE) return undefined;
        const isProtected = (flags & Flag.PROTECTED) !== 0,
            placeholder = flags & Flag.EXTENDED ? data.readBigUInt64LE(PLAIN_FIELDS.address) : undefined;
        const at = placeholder === undefined ? PLAIN_FIELDS : EXTENDED_FIELDS,
            dimensions = data.readUInt32LE(at.dimensions);
        const first = data.readUInt32LE(HASHES_AT),
            last = data.readUInt32LE(HASHES_AT + 4);
        const hashes = isProtected && first + last > 0 ? {first, last} : undefined;
        const text = (from: number, to: number) => data.toString("latin1", from, to).replace(/\0+$/, "");
        const shape = Array.from({length: Math.min(dimensions, DIMENSIONS_MAX)}, (_, i) =>
            data.readBigUInt64LE(144 + 8 * i),
        );
        const stored = text(80, 144),
            isSuspect = (flags & Flag.SUSPECT) !== 0;
        const entry: Entry = {
            slot,
            state,
            id,
            name: shownName(stored),
            type: text(at.type, at.type + 24),
            shape,
            address: data.readBigUInt64LE(at.address),
            length: data.readBigUInt64LE(at.length),
            alignment: data.readBigUInt64LE(32),
            createdNs: data.readBigUInt64LE(40),
            inPlace: (flags & Flag.IN_PLACE) !== 0,
            oneNode: (flags & Flag.ONE_NODE) !== 0,
            isProtected,
            isSuspect,
            hashes,
            placeholder,
        };
        const isPlaced =
            placeholder === undefined
                ? endOf(entry) <= this.start
                : isProtected &&
                  placeholder < this.start &&
                  entry.address >= this.size &&
                  endOf(entry) <= BigInt(NODES_MAX) * this.segmentSize;
        if (
            id === 0n ||
            (state !== State.IN_USE && state !== State.DROPPED) ||
            !STORED_NAME.test(stored) ||
            dimensions > DIMENSIONS_MAX ||
            entry.length === 0n ||
            !isPlaced ||
            (hashes && first >= last) ||
            (entry.type ? arrayBytes(entry.type, shape) !== entry.length : dimensions > 0)
        )
            throw fail("DATA_LOSS", `entry ${slot} of the region directory is damaged: a program wrote over it`);
        return entry;
    }

    /** Returns the entry with this name, in either spelling. Errors: McompError NOT_FOUND, which suggests the closest
     *  name. */
    find(name: string): Entry {
        const named = this.entries.filter((entry) => entry.state === State.IN_USE),
            shown = shownName(name),
            found = named.find((entry) => entry.name === shown);
        if (found) return found;
        const [nearest] = named
            .map((entry) => ({name: entry.name, far: editDistance(name, entry.name)}))
            .sort((a, b) => a.far - b.far);
        const hint = nearest && nearest.far <= name.length / 3 + 1 ? `: did you mean ${nearest.name}?` : "";
        throw fail("NOT_FOUND", `there is no region ${JSON.stringify(name)}${hint}`);
    }
}
