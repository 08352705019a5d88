// SPDX-License-Identifier: Apache-2.0
// What dictionaries send and receive most, gets and puts, without the generated code. Everything else is left to that.
import {type DictEntry, type DictGet, type DictPut, type Part, type Response, Status, type StepResult, TransactionResult_Outcome as Says,
    TransactionResult_Reason as Reason, type Value} from "../gen/mcomp_pb.js";
import {packer, packHead, packName, type TxnName, Unpacker, Unusual, unusual} from "./packer.js";

const DICT_GET = 64, EXECUTE_STEPS = 62, TRANSACTION = 26; // of requests and answers
const ANSWER = 5, STEPS = 7; // of a TransactionResult
const NOTHING = new Uint8Array();

const packed = new WeakMap<Part, Uint8Array>(); // a dictionary is the same in all requests

function packPart(part: Part): void {
    let data = packed.get(part);
    if (!data) {
        const {end} = packer;
        packer.fixed(3, part.id);
        packer.number(2, Number(part.length));
        packer.number(1, Number(part.address));
        data = packer.since(end);
        packed.set(part, data);
        packer.reset(end);
    }
    packer.bytes(1, data);
}

/** The frame of a get, which is valid until the next one is packed; undefined: it is an unusual one. */
export function encodeGet(id: number, timeoutMs: number, {part, key}: Partial<DictGet>): Uint8Array | undefined {
    if (!part || !key || key.length === 0 || part.address + part.length > Number.MAX_SAFE_INTEGER)
        return undefined;
    packer.begin();
    if (!packer.hasRoom(key.length))
        return undefined;
    const {end} = packer;
    packer.bytes(2, key);
    packPart(part);
    packer.message(DICT_GET, end);
    return packHead(id, timeoutMs);
}

const TEXTS = {data: 1, text: 2, json: 5} as const; // fields of a Value

/** The same of a put, whose transaction has this name. */
export function encodePut(id: number, timeoutMs: number, name: TxnName, part: Part,
    {key, value, expireMs, only, wantBefore}: DictPut): Uint8Array | undefined {
    const kind = value?.value.case, most = BigInt(Number.MAX_SAFE_INTEGER);
    if ((kind !== "data" && kind !== "text" && kind !== "json") || only.case === "ifVersion" || wantBefore || key.length === 0
        || part.address + part.length > most || expireMs > most)
        return undefined;
    const content = value!.value.value as Uint8Array;
    packer.begin();
    if (!packer.hasRoom(key.length + content.length))
        return undefined;
    const {end} = packer; // of all but the name
    if (only.case)
        packer.number(only.case === "ifAbsent" ? 4 : 5, Number(only.value));
    packer.number(3, Number(expireMs));
    const valueEnd = packer.end;
    packer.bytes(TEXTS[kind], content);
    packer.message(2, valueEnd);
    packer.bytes(1, key);
    packer.message(2, end); // Step.dict_put
    packPart(part);
    packer.message(5, end); // Items.steps
    packer.message(2, end); // Execute.items
    packName(name);
    packer.message(EXECUTE_STEPS, end);
    return packHead(id, timeoutMs);
}

// ---- answers ----

function takeValue(from: Unpacker): Value {
    const found: Value = {$typeName: "mcomp.v1.Value", value: {case: undefined}};
    while (from.next()) {
        const kind = from.is(TEXTS.data) ? "data" : from.is(TEXTS.text) ? "text" : from.is(TEXTS.json) ? "json" : undefined;
        if (!kind)
            throw unusual;
        found.value = {case: kind, value: Buffer.from(from.bytes())};
    }
    return found;
}

function takeEntry(from: Unpacker): DictEntry {
    const found: DictEntry = {$typeName: "mcomp.v1.DictEntry", key: new Uint8Array(), version: 0n, leftMs: 0n};
    while (from.next()) {
        if (from.is(2))
            found.value = takeValue(from.message());
        else if (from.is(3))
            found.version = BigInt(from.number());
        else if (from.is(4))
            found.leftMs = BigInt(from.number());
        else
            throw unusual;
    }
    return found;
}

function takeStep(from: Unpacker): StepResult {
    const found: StepResult = {$typeName: "mcomp.v1.StepResult", found: false, version: 0n, number: 0n, jobs: []};
    while (from.next()) {
        if (from.is(1))
            found.found = from.number() > 0;
        else if (from.is(2))
            found.version = BigInt(from.number());
        else
            throw unusual;
    }
    return found;
}

function takeResult(from: Unpacker): Response["result"] {
    if (from.is(DICT_GET)) {
        const inner = from.message(), entry = inner.next() ? takeEntry(inner.message()) : undefined;
        if (inner.next() || (entry && !inner.is(1)))
            throw unusual;
        return {case: "dictGet", value: {$typeName: "mcomp.v1.DictGetResult", ...(entry && {entry})}};
    }
    if (!from.is(TRANSACTION))
        throw unusual;
    const inner = from.message(), steps: StepResult[] = [];
    let answer = NOTHING;
    if (!inner.next() || !inner.is(1) || inner.number() !== Says.COMMITTED as number)
        throw unusual;
    while (inner.next()) {
        if (inner.is(ANSWER))
            answer = inner.bytes();
        else if (inner.is(STEPS))
            steps.push(takeStep(inner.message()));
        else
            throw unusual;
    }
    return {case: "transaction", value: {$typeName: "mcomp.v1.TransactionResult", outcome: Says.COMMITTED, reason: Reason.UNSPECIFIED, failedCompares: [],
        found: [], answer, more: [], steps, refusal: 0, refusedStep: 0}};
}

/** An answer OK to a get or put; undefined: it is another one, or an unusual one. */
export function decodeAnswer(body: Uint8Array): Response | undefined {
    try {
        const from = new Unpacker(body, 0, body.length);
        if (!from.next() || !from.is(1))
            return undefined;
        const id = BigInt(from.number());
        if (!from.next() || !from.is(2) || from.number() !== Status.OK as number || !from.next())
            return undefined;
        const result = takeResult(from);
        return from.next() ? undefined : {$typeName: "mcomp.v1.Response", id, status: Status.OK, message: "", result};
    } catch (error) {
        if (error instanceof Unusual)
            return undefined;
        throw error;
    }
}
