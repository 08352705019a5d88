// SPDX-License-Identifier: Apache-2.0
// Transactions on one node, packed without the generated code.
import type {MessageInitShape} from "@bufbuild/protobuf";
import type {ExecuteSchema} from "../gen/mcomp_pb.js";
import {packer, packHead, packName, type TxnName} from "./packer.js";

const EXECUTE = 26;    // of requests
const ITEM_BYTES = 32; // more than an address, a length or a number, and their tags

type Execute = MessageInitShape<typeof ExecuteSchema>;
type Items = Exclude<Execute["items"], undefined>;

/** An item of this kind. False: there is no room. */
function packBytes(field: number, address: bigint, data: Uint8Array): boolean {
    const {end} = packer;
    if (!packer.hasRoom(data.length + ITEM_BYTES))
        return false;
    if (data.length > 0)
        packer.bytes(2, data);
    packer.word(1, address);
    packer.message(field, end);
    return true;
}

function packWord(field: number, address: bigint, value: bigint): boolean {
    const {end} = packer;
    if (!packer.hasRoom(ITEM_BYTES))
        return false;
    packer.word(2, value);
    packer.word(1, address);
    packer.message(field, end);
    return true;
}

function packItems({compares = [], reads = [], writes = [], adds = []}: Items): boolean {
    let fits = true;
    for (let i = adds.length - 1; fits && i >= 0; i--)
        fits = packWord(4, adds[i]!.address!, adds[i]!.delta!);
    for (let i = writes.length - 1; fits && i >= 0; i--)
        fits = packBytes(3, writes[i]!.address!, writes[i]!.data!);
    for (let i = reads.length - 1; fits && i >= 0; i--)
        fits = packWord(2, reads[i]!.address!, reads[i]!.length!);
    for (let i = compares.length - 1; fits && i >= 0; i--)
        fits = packBytes(1, compares[i]!.address!, compares[i]!.expected!);
    return fits;
}

/** The frame of an Execute, which is valid until the next one is packed; undefined: it is an unusual one. */
export function encodeExecute(id: number, timeoutMs: number, {id: name, items, waitMs = 0}: Execute, regionEpoch: bigint): Uint8Array | undefined {
    if (!name || !items || items.steps?.length)
        return undefined;
    packer.begin();
    const {end} = packer;
    packer.number(3, waitMs);
    const itemsEnd = packer.end;
    if (!packItems(items))
        return undefined;
    packer.message(2, itemsEnd);
    packName(name as TxnName);
    packer.message(EXECUTE, end);
    return packHead(id, timeoutMs, regionEpoch);
}
