// SPDX-License-Identifier: Apache-2.0
// ASCII text moves between strings and socket buffers with one plain copy. UTF-8 conversion is many times slower.
import {isAscii} from "node:buffer";

/** Shorter text is not worth the check. */
export const LONG_TEXT_BYTES = 512;

/** Bytes, or a string that has only ASCII characters. */
export type Content = Uint8Array | string;

/** Text or JSON in a Value, which is converted to bytes only if the generated code needs them. */
export class AsciiValue {
    readonly case: "text" | "json";

    constructor(
        kind: "text" | "json",
        readonly text: string,
    ) {
        this.case = kind;
    }

    get value(): Uint8Array {
        return Buffer.from(this.text, "latin1");
    }
}

/** Returns the content of a Value without converting it, or undefined for a number. */
export function contentOf(
    stored: {readonly text?: string; readonly value?: Content | bigint | number | undefined} | undefined,
): Content | undefined {
    const content = stored?.text ?? stored?.value;
    return typeof content === "string" || typeof content === "object" ? content : undefined;
}

export function totalLength(contents: readonly Content[]): number {
    let length = 0;
    for (const content of contents) length += content.length;
    return length;
}

/** Returns a Buffer that shares the memory of `bytes`. */
export function asBuffer(bytes: Uint8Array): Buffer {
    return bytes instanceof Buffer ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
}

/** Copies bytes into memory that is not zeroed first. */
export function copyBytes(bytes: Uint8Array): Buffer {
    const copy = Buffer.allocUnsafe(bytes.length);
    copy.set(bytes);
    return copy;
}

/** Returns bytes [start, end) as a string if they are long and ASCII. */
export function decodeLongAscii(data: Uint8Array, start: number, end: number): string | undefined {
    return end - start >= LONG_TEXT_BYTES && isAscii(data.subarray(start, end))
        ? asBuffer(data).toString("latin1", start, end)
        : undefined;
}
