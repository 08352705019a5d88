// SPDX-License-Identifier: Apache-2.0
// Addresses: which node has them, and how a range is cut at the borders of nodes.
import {McompError} from "./errors.js";
import {append} from "./lists.js";

/** Bytes of the word that add and compare-and-swap work on. */
export const WORD_BYTES = 8;
const U64 = 1n << 64n, I64_LEAST = -(1n << 63n);

/** What one must know of an array to find an address in it. */
export interface Shape {
    /** k, bytes of each node. */
    readonly segmentSize: bigint;
    /** The end of the valid addresses. */
    readonly size: bigint;
}

/** A part of a range that lies on one node. */
export interface Slice {
    readonly node: number;
    readonly address: bigint;
    readonly length: number;
    /** Bytes from the beginning of the range. */
    readonly offset: number;
}

/** An address or a 64-bit value: a bigint, or a number that is a safe integer. */
export type Integer = bigint | number;

/** The bigint of what a caller gave. Errors: TypeError, RangeError. */
export function toBigInt(value: Integer, what: string): bigint {
    if (typeof value === "bigint")
        return value;
    if (typeof value !== "number")
        throw new TypeError(`${what} is ${value === null ? "null" : typeof value}: give a bigint, or a number that is a safe integer`);
    if (!Number.isSafeInteger(value))
        throw new RangeError(`${what} = ${value} is no safe integer: give a bigint, as in ${Number.isInteger(value) ? value : 4096}n`);
    return BigInt(value);
}

/** A 64-bit word: from -2^63 to 2^64 - 1, negative ones in two's complement. Errors: TypeError, RangeError. */
export function toWord(value: Integer, what: string): bigint {
    const word = toBigInt(value, what);
    if (word >= U64 || word < I64_LEAST)
        throw new RangeError(`${what} = ${word} does not fit 64 bits: give a value from -2^63 to 2^64-1`);
    return word < 0n ? word + U64 : word;
}

/** A length in bytes. Errors: TypeError, RangeError. */
export function toLength(value: Integer, what = "length"): number {
    if (typeof value === "number" && Number.isSafeInteger(value) && value > 0)
        return value;
    const length = toBigInt(value, what);
    if (length < 0n || length > BigInt(Number.MAX_SAFE_INTEGER))
        throw new RangeError(`${what} = ${length} is no length: give 0 to 2^53-1 bytes`);
    return Number(length);
}

function hex(address: bigint): string {
    return address < 0n ? `${address}` : `0x${address.toString(16)}`;
}

/** what: stands before the text of the error. Errors: McompError OUT_OF_RANGE. */
export function checkRange(shape: Shape, address: bigint, length: number, what = ""): void {
    if (address < 0n || address + BigInt(length) > shape.size)
        throw new McompError({status: "OUT_OF_RANGE", ranges: [{address, length: BigInt(length), outcome: "notDone"}],
            text: `${what}${length} bytes at ${hex(address)} do not fit in the grid of ${shape.size} bytes (${hex(shape.size)})`});
}

/** A word must lie on one node. Errors: McompError OUT_OF_RANGE, INVALID_ARGUMENT. */
export function checkWord(shape: Shape, address: bigint, what = ""): void {
    checkRange(shape, address, WORD_BYTES, what);
    if (bytesOnNode(shape, address, WORD_BYTES) === WORD_BYTES)
        return;
    const node = nodeOf(shape, address);
    throw new McompError({status: "INVALID_ARGUMENT", ranges: [{address, length: BigInt(WORD_BYTES), outcome: "notDone"}],
        text: `${what}the word at ${hex(address)} spans nodes ${node} and ${node + 1}; it must be on a single node`});
}

/** The node that has the byte at address, which lies in the grid. */
export function nodeOf(shape: Shape, address: bigint): number {
    return Number(address / shape.segmentSize);
}

/** How many of `length` bytes from address on lie on the node that has the first. */
export function bytesOnNode(shape: Shape, address: bigint, length: number): number {
    return Math.min(length, Number(shape.segmentSize - address % shape.segmentSize));
}

/** Cut a range into pieces, each on one node and at most maxBytes long, as long as can be, in order of addresses.
 *  Errors: McompError OUT_OF_RANGE. */
export function splitRange(shape: Shape, address: bigint, length: number, maxBytes = Infinity): Slice[] {
    checkRange(shape, address, length);
    let slices: Slice[] = [];
    for (let offset = 0; offset < length;) {
        const at = offset === 0 ? address : address + BigInt(offset), here = Math.min(bytesOnNode(shape, at, length - offset), maxBytes);
        slices = append(slices, {node: nodeOf(shape, at), address: at, length: here, offset});
        offset += here;
    }
    return slices;
}

/** The bytes of a slice, given those of its range. */
export function bytesOf(data: Uint8Array, {offset, length}: Slice): Uint8Array {
    return length === data.length ? data : data.subarray(offset, offset + length);
}

/** Where two of these ranges overlap; undefined: nowhere. */
export function findOverlap(ranges: readonly {address: bigint; length: number}[]): bigint | undefined {
    if (ranges.length < 2)
        return undefined;
    const sorted = ranges.filter((range) => range.length > 0).sort((a, b) => (a.address < b.address ? -1 : a.address > b.address ? 1 : 0));
    for (let i = 1; i < sorted.length; i++) {
        const before = sorted[i - 1]!, range = sorted[i]!;
        if (range.address - before.address < BigInt(before.length))
            return range.address;
    }
    return undefined;
}

export function roundUp(value: bigint, unit: bigint): bigint {
    return (value + unit - 1n) / unit * unit;
}
