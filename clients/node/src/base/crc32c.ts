// SPDX-License-Identifier: Apache-2.0
// CRC-32C (Castagnoli), eight bytes at a time.

const SLICES = 8;
const TABLE = new Int32Array(256 * SLICES);
for (let i = 0; i < 256; i++) {
    let crc = i;
    for (let bit = 0; bit < 8; bit++)
        crc = crc & 1 ? (crc >>> 1) ^ 0x82f63b78 : crc >>> 1;
    TABLE[i] = crc;
}
for (let i = 256; i < 256 * SLICES; i++)
    TABLE[i] = (TABLE[i - 256]! >>> 8) ^ TABLE[TABLE[i - 256]! & 255]!;

/** Checksum of bytes; `before` is that of the bytes in front of them. */
export function crc32c(bytes: Uint8Array, before = 0): number {
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length), t = TABLE;
    let crc = ~before, at = 0;
    for (; at + 8 <= bytes.length; at += 8) {
        const low = crc ^ view.getInt32(at, true), high = view.getInt32(at + 4, true);
        crc = t[1792 + (low & 255)]! ^ t[1536 + ((low >>> 8) & 255)]! ^ t[1280 + ((low >>> 16) & 255)]! ^ t[1024 + (low >>> 24)]!
            ^ t[768 + (high & 255)]! ^ t[512 + ((high >>> 8) & 255)]! ^ t[256 + ((high >>> 16) & 255)]! ^ t[high >>> 24]!;
    }
    for (; at < bytes.length; at++)
        crc = (crc >>> 8) ^ t[(crc ^ bytes[at]!) & 255]!;
    return ~crc >>> 0;
}
