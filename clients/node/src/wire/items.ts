// SPDX-License-Identifier: Apache-2.0
// Hand-written encoder for single-node transactions.
import type {MessageInitShape} from "@bufbuild/protobuf";
import type {ExecuteSchema} from "../gen/mcomp_pb.js";
import {packer, packHeader, packTxnId, type TxnId} from "./packer.js";

const EXECUTE = 26; // field number in Request
const ITEM_BYTES = 32; // upper bound for an address and a length or value, with their tags

type Execute = MessageInitShape<typeof ExecuteSchema>;
type Items = Exclude<Execute["items"], undefined>;

/** Encodes a compare or write item as the given field. Returns false if the buffer is full. */
function packBytes(field: number, address: bigint, data: Uint8Array): boolean {
    const {end} = packer;
    if (!packer.hasSpace(data.length + ITEM_BYTES)) return false;
    if (data.length > 0) packer.bytes(2, data);
    packer.word(1, address);
    packer.message(field, end);
    return true;
}

function packWord(field: number, address: bigint, value: bigint): boolean {
    const {end} = packer;
    if (!packer.hasSpace(ITEM_BYTES)) return false;
    packer.word(2, value);
    packer.word(1, address);
    packer.message(field, end);
    return true;
}

function packItems({compares = [], reads = [], writes = [], adds = []}: Items): boolean {
    let fits = true;
    for (let i = adds.length - 1; fits && i >= 0; i--) fits = packWord(4, adds[i]!.address!, adds[i]!.delta!);
    for (let i = writes.length - 1; fits && i >= 0; i--) fits = packBytes(3, writes[i]!.address!, writes[i]!.data!);
    for (let i = reads.length - 1; fits && i >= 0; i--) fits = packWord(2, reads[i]!.address!, reads[i]!.length!);
    for (let i = compares.length - 1; fits && i >= 0; i--)
        fits = packBytes(1, compares[i]!.address!, compares[i]!.expected!);
    return fits;
}

/** Encodes an Execute request. The frame is valid until the next one is encoded. Returns undefined if the generated
 *  code must encode it. */
export function encodeExecute(
    id: number,
    timeoutMs: number,
    {id: name, items, waitMs = 0}: Execute,
    regionEpoch: bigint,
): Uint8Array | undefined {
    if (!name || !items || items.steps?.length) return undefined;
    packer.begin();
    const {end} = packer;
    packer.number(3, waitMs);
    const itemsEnd = packer.end;
    if (!packItems(items)) return undefined;
    packer.message(2, itemsEnd);
    packTxnId(name as TxnId);
    packer.message(EXECUTE, end);
    return packHeader(id, timeoutMs, regionEpoch);
}
