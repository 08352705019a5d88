// SPDX-License-Identifier: Apache-2.0
// Hand-written codec for taking and releasing locks.
import type {Release, ReleaseResult, Take, TakeResult} from "../gen/mcomp_pb.js";
import {packer, packHeader, type Unpacker, unsupported} from "./packer.js";

/** Field numbers in Request and Response. */
export const TAKE = 36,
    RELEASE = 37;

function packTicket({address = 0n, owner, ticket = 0n}: Partial<Take | Release>): void {
    packer.word(3, ticket);
    if (owner?.length) packer.bytes(2, owner);
    packer.word(1, address);
}

/** Encodes a Take request, whose names have at most 256 bytes. The frame is valid until the next one is encoded. */
export function encodeTake(id: number, timeoutMs: number, take: Partial<Take>): Uint8Array {
    packer.begin();
    const {end} = packer;
    if (take.lock) packer.bytes(12, Buffer.from(take.lock));
    packer.number(11, take.detached ? 1 : 0);
    packer.word(10, take.waitedUs ?? 0n);
    packer.fixed(9, take.memory ?? 0n);
    packer.word(8, take.value ?? 0n);
    if (take.name) packer.bytes(7, Buffer.from(take.name));
    packer.number(6, take.leaseMs ?? 0);
    packer.number(5, take.waitMs ?? 0);
    packer.number(4, take.shared ? 1 : 0);
    packTicket(take);
    packer.message(TAKE, end);
    return packHeader(id, timeoutMs);
}

/** Like encodeTake(), for a Release. */
export function encodeRelease(id: number, timeoutMs: number, release: Partial<Release>): Uint8Array {
    packer.begin();
    const {end} = packer;
    packer.fixed(5, release.memory ?? 0n);
    packer.word(4, release.value ?? 0n);
    packTicket(release);
    packer.message(RELEASE, end);
    return packHeader(id, timeoutMs);
}

/** Errors: UnsupportedEncoding. */
export function decodeTakeResult(reader: Unpacker): TakeResult {
    const result: TakeResult = {
        $typeName: "mcomp.v1.TakeResult",
        taken: reader.takeWord(1) > 0n,
        value: reader.takeWord(2),
        leaseMs: Number(reader.takeWord(3)),
        memory: reader.takeFixed(4),
        holder: reader.takeFixed(5),
        address: reader.takeWord(6),
    };
    if (reader.next()) throw unsupported;
    return result;
}

/** Errors: UnsupportedEncoding. */
export function decodeReleaseResult(reader: Unpacker): ReleaseResult {
    const held = reader.takeWord(1) > 0n;
    if (reader.next()) throw unsupported;
    return {$typeName: "mcomp.v1.ReleaseResult", held};
}
