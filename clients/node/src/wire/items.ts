// SPDX-License-Identifier: Apache-2.0
// Hand-written encoders for the requests of transactions.
import type {MessageInitShape} from "@bufbuild/protobuf";
import type {DecideSchema, ExecuteSchema, PrepareSchema, Step} from "../gen/mcomp_pb.js";
import {packer, packHeader, packTxnId, type TxnId} from "./packer.js";
import {packStep} from "./steps.js";

// field numbers in Request
const VOTE_FIELDS = {execute: 26, prepare: 27, executeSteps: 62, prepareSteps: 68} as const;
const DECIDE = 28;
const ITEM_BYTES = 32; // upper bound for an address and a length or value, with their tags

type Execute = MessageInitShape<typeof ExecuteSchema>;
type Vote = Pick<Execute, "id" | "items" | "waitMs"> & Pick<MessageInitShape<typeof PrepareSchema>, "participants">;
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

function packItems({compares = [], reads = [], writes = [], adds = [], steps = []}: Items): boolean {
    let fits = true;
    for (let i = steps.length - 1; fits && i >= 0; i--) fits = packStep(steps[i] as Step);
    for (let i = adds.length - 1; fits && i >= 0; i--) fits = packWord(4, adds[i]!.address!, adds[i]!.delta!);
    for (let i = writes.length - 1; fits && i >= 0; i--) fits = packBytes(3, writes[i]!.address!, writes[i]!.data!);
    for (let i = reads.length - 1; fits && i >= 0; i--) fits = packWord(2, reads[i]!.address!, reads[i]!.length!);
    for (let i = compares.length - 1; fits && i >= 0; i--)
        fits = packBytes(1, compares[i]!.address!, compares[i]!.expected!);
    return fits;
}

/** Encodes an Execute or Prepare request, whose steps must be complete messages. The frame is valid until the next one
 *  is encoded. Returns undefined if the generated code must encode it. */
export function encodeVote(
    id: number,
    timeoutMs: number,
    kind: keyof typeof VOTE_FIELDS,
    {id: name, items, waitMs = 0, participants = []}: Vote,
    regionEpoch: bigint,
): Uint8Array | undefined {
    if (!name || !items) return undefined;
    packer.begin();
    const {end} = packer;
    packer.number(3, waitMs);
    for (let i = participants.length - 1; i >= 0; i--) {
        const participantEnd = packer.end;
        if (!packer.hasSpace(0)) return undefined;
        packTxnId(participants[i]!.id as TxnId, 2);
        packer.number(1, participants[i]!.node ?? 0);
        packer.message(3, participantEnd);
    }
    const itemsEnd = packer.end;
    if (!packItems(items)) return undefined;
    packer.message(2, itemsEnd);
    packTxnId(name as TxnId);
    packer.message(VOTE_FIELDS[kind], end);
    return packHeader(id, timeoutMs, regionEpoch);
}

/** Like encodeVote(), for a Decide. */
export function encodeDecide(
    id: number,
    timeoutMs: number,
    {id: name, commit, wantAnswer, more, owner}: MessageInitShape<typeof DecideSchema>,
): Uint8Array | undefined {
    if (!name || more?.length || owner) return undefined;
    packer.begin();
    const {end} = packer;
    packer.number(3, wantAnswer ? 1 : 0);
    packer.number(2, commit ? 1 : 0);
    packTxnId(name as TxnId);
    packer.message(DECIDE, end);
    return packHeader(id, timeoutMs);
}
