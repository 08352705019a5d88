// SPDX-License-Identifier: Apache-2.0
// The copies that a transaction keeps of its caller's buffers. A program may use one scratch buffer for several items,
// or refill an item's own buffer and commit again.
import {fail} from "../base/errors.js";

interface Copy {
    readonly source: Uint8Array;
    bytes: Uint8Array;
    /** Whether the source has served several items. It is determined when the source first changes. */
    isScratch?: boolean;
    readonly onRefill: (bytes: Uint8Array) => void;
}

/** Returns true if two copies were taken from the same memory, and it changed in between. */
function isReused(a: Copy, b: Copy): boolean {
    const length = Math.min(a.bytes.length, b.bytes.length);
    return (
        a.source.buffer === b.source.buffer &&
        a.source.byteOffset === b.source.byteOffset &&
        Buffer.compare(a.bytes.subarray(0, length), b.bytes.subarray(0, length)) !== 0
    );
}

export class BufferCopies {
    private readonly copies: Copy[] = [];
    private wasCommitted = false;

    /** Returns a copy, which is never modified. `onRefill` gets its replacement. */
    add(source: Uint8Array, onRefill: Copy["onRefill"]): Uint8Array {
        const bytes = Buffer.from(source);
        this.copies.push({source, bytes, onRefill});
        return bytes;
    }

    /** Replaces the copies of refilled buffers. Call it at the start of each commit. Errors: INVALID_ARGUMENT if a
     *  buffer has changed before the first commit, since either content could be meant. */
    refresh(): void {
        const {copies} = this;
        const refilled = copies.filter(
            (copy) =>
                Buffer.compare(copy.source, copy.bytes) !== 0 &&
                !(copy.isScratch ??= copies.some((other) => isReused(copy, other))),
        );
        if (refilled.length > 0 && !this.wasCommitted)
            throw fail(
                "INVALID_ARGUMENT",
                "a buffer has changed between being added to a transaction and the first commit(); nothing was " +
                    "changed: fill it first, and pass Buffer.from(buffer) if you reuse it",
            );
        for (const copy of refilled) copy.onRefill((copy.bytes = Buffer.from(copy.source)));
        this.wasCommitted = true;
    }
}
