// SPDX-License-Identifier: Apache-2.0
// CRC-32, as used by zip and PNG. For short keys, calling crc32() of node:zlib costs more than this loop.

const TABLE = new Int32Array(256);
for (let i = 0; i < 256; i++) {
    let crc = i;
    for (let bit = 0; bit < 8; bit++) crc = crc & 1 ? (crc >>> 1) ^ 0xedb88320 : crc >>> 1;
    TABLE[i] = crc;
}

export function crc32(bytes: Uint8Array, start = 0, end = bytes.length): number {
    let crc = -1;
    for (let at = start; at < end; at++) crc = (crc >>> 8) ^ TABLE[(crc ^ bytes[at]!) & 255]!;
    return ~crc >>> 0;
}
