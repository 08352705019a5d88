// SPDX-License-Identifier: Apache-2.0
// Hand-written codec for dictionary gets and the most frequent steps. Everything else uses the generated code.
import {fromBinary} from "@bufbuild/protobuf";
import {
    type DictBatchResult,
    type DictEntry,
    type DictGet,
    type DictPut,
    type Execute,
    type Job,
    type Response,
    Status,
    type Step,
    type StepResult,
    StepResultSchema,
    TransactionResult_Reason as Reason,
    type Value,
} from "../gen/mcomp_pb.js";
import {BATCH_FIELDS, deferEntries} from "./batches.js";
import {decodeReleaseResult, decodeTakeResult, RELEASE, TAKE} from "./locks.js";
import {packer, packHeader, packPart, packTxnId, Unpacker, unsupported, UnsupportedEncoding} from "./packer.js";
import {AsciiValue, type Content, contentOf, copyBytes, decodeLongAscii, LONG_TEXT_BYTES, totalLength} from "./text.js";

const DICT_GET = 64,
    EXECUTE_STEPS = 62,
    TRANSACTION = 26; // field numbers in Request and Response
const REASON = 2,
    ANSWER = 5,
    STEPS = 7; // field numbers in TransactionResult
const EMPTY = new Uint8Array();

/** Encodes a DictGet request. The frame is valid until the next one is encoded. Returns undefined if the generated code
 *  must encode it. */
export function encodeGet(id: number, timeoutMs: number, {part, key}: Partial<DictGet>): Uint8Array | undefined {
    if (!part || !key || key.length === 0 || part.address + part.length > Number.MAX_SAFE_INTEGER) return undefined;
    packer.begin();
    if (!packer.hasSpace(key.length)) return undefined;
    const {end} = packer;
    packer.bytes(2, key);
    packPart(part);
    packer.message(DICT_GET, end);
    return packHeader(id, timeoutMs);
}

const BYTES_FIELDS = {data: 1, text: 2, json: 5} as const; // field numbers in Value
const PUT_FIELDS = {dictPut: 2, dictPutKeepExpiry: 15} as const; // field numbers in Step
const CONDITION_FIELDS = {ifAbsent: 4, ifPresent: 5, ifVersion: 6} as const; // field numbers in DictPut
const ADD_FIELDS = {dictAdd: 4, dictAddIfPresent: 16} as const; // field numbers in Step
const UINT64_MAX = (1n << 64n) - 1n;

function packPut({key, value, expireMs, only, wantBefore}: DictPut): boolean {
    if (wantBefore || expireMs > UINT64_MAX || (only.case && !only.value)) return false;
    if (only.case) packer.word(CONDITION_FIELDS[only.case], BigInt(only.value));
    packer.word(3, expireMs);
    return packValue(2, value, key.length);
}

/** Returns false if the value is not supported, or would leave no space for the key. */
function packValue(field: number, value: Value | undefined, keyBytes: number): boolean {
    const stored = value?.value;
    if (!stored?.case || !packer.hasSpace(keyBytes + (contentOf(stored)?.length ?? 0))) return false;
    const {end} = packer;
    if (stored.case === "integer") packer.signed(3, stored.value);
    else if (stored.case === "real" || stored.case === "limitedUntil") return false;
    else packer.bytes(BYTES_FIELDS[stored.case], stored.value);
    packer.message(field, end);
    return true;
}

/** Writes the fields that follow a step's key. Returns the step's field number, or 0 if it is not supported. */
function packStepOptions(step: Step["step"]): number {
    switch (step.case) {
        case "dictPut":
        case "dictPutKeepExpiry":
            return packPut(step.value) ? PUT_FIELDS[step.case] : 0;
        case "dictAdd":
        case "dictAddIfPresent":
            if (step.value.delta.case !== "integer" || step.value.expireMs > UINT64_MAX) return 0;
            packer.word(4, step.value.expireMs);
            packer.signed(2, step.value.delta.value);
            return ADD_FIELDS[step.case];
        case "dictRemove":
            packer.number(3, Number(step.value.wantBefore));
            packer.word(2, step.value.ifVersion);
            return 3;
        case "dictCheck":
            packer.word(2, step.value.ifVersion);
            return 7;
        case "jobPut":
            if (step.value.delayMs > UINT64_MAX) return 0;
            packer.word(2, step.value.delayMs);
            return packValue(1, step.value.value, 0) ? 8 : 0;
        case "jobTake":
            if (step.value.leaseMs !== step.value.leaseMs >>> 0) return 0;
            if (step.value.toleratesDrop) packer.number(3, 1);
            packer.number(2, step.value.leaseMs);
            return 9;
        case "jobDone":
            packer.word(2, step.value.token);
            packer.word(1, step.value.number);
            return 11;
        default:
            return 0;
    }
}

/** Writes an element of Items.steps. Returns false if the generated code must encode the request. */
export function packStep({part, step}: Step): boolean {
    const {end} = packer,
        key = (step.value as {key?: Uint8Array} | undefined)?.key ?? EMPTY;
    if (!part || !packer.hasSpace(key.length)) return false;
    const field = packStepOptions(step);
    if (field === 0) return false;
    if (key.length > 0) packer.bytes(1, key);
    packer.message(field, end);
    packPart(part);
    packer.message(5, end);
    return true;
}

/** Writes a put of a long value up to that value, and returns what follows. Returns undefined for any other step. */
function packLongPut({part, step}: Step): Content[] | undefined {
    if (step.case !== "dictPut" && step.case !== "dictPutKeepExpiry") return undefined;
    const {key, value, expireMs, only, wantBefore} = step.value,
        content = contentOf(value?.value);
    if (!content || content.length < LONG_TEXT_BYTES || wantBefore || !packer.hasSpace(key.length)) return undefined;
    const {end} = packer;
    if (only.case) packer.word(CONDITION_FIELDS[only.case], BigInt(only.value));
    packer.word(3, expireMs);
    const trailing = content.length + end - packer.end,
        data = packer.end < end ? [content, packer.copySince(end)] : [content];
    packer.reset(end);
    packer.message(BYTES_FIELDS[value!.value.case as keyof typeof BYTES_FIELDS], end, content.length);
    packer.message(2, end, content.length); // DictPut.value
    packer.bytes(1, key);
    packer.message(PUT_FIELDS[step.case], end, trailing);
    packPart(part!);
    packer.message(5, end, trailing); // Items.steps
    return data;
}

function hasLongValue({step}: Step): boolean {
    const isPut = step.case === "dictPut" || step.case === "dictPutKeepExpiry";
    return isPut && (contentOf(step.value.value?.value)?.length ?? 0) >= LONG_TEXT_BYTES;
}

/** Encodes a transaction of steps that puts long values, without copying these. `head` is valid until the next frame is
 *  encoded. Returns undefined for any other transaction. */
export function encodeLongPuts(
    id: number,
    timeoutMs: number,
    execute: Execute,
): {head: Uint8Array; data: Content[]} | undefined {
    const {compares, reads, writes, adds, steps} = execute.items!;
    if (!steps.some(hasLongValue) || execute.waitMs || compares.length + reads.length + writes.length + adds.length > 0)
        return undefined;
    packer.begin();
    const {end} = packer,
        data: Content[] = []; // in reverse order
    for (let i = steps.length - 1; i >= 0; i--) {
        if (packer.end < end) data.push(packer.copySince(end));
        packer.reset(end);
        const rest = packLongPut(steps[i]!);
        if (rest) data.push(...rest.reverse());
        else if (!packStep(steps[i]!)) return undefined;
    }
    const trailing = totalLength(data.reverse());
    packer.message(2, end, trailing); // Execute.items
    packTxnId(execute.id!);
    packer.message(EXECUTE_STEPS, end, trailing);
    return {head: packHeader(id, timeoutMs, 0n, trailing), data};
}

// ---- responses ----

function decodeValue(reader: Unpacker): Value {
    const decoded: Value = {$typeName: "mcomp.v1.Value", value: {case: undefined}};
    while (reader.next()) {
        const kind = reader.is(BYTES_FIELDS.data)
            ? "data"
            : reader.is(BYTES_FIELDS.text)
              ? "text"
              : reader.is(BYTES_FIELDS.json)
                ? "json"
                : undefined;
        if (!kind) {
            if (!reader.is(3)) throw unsupported;
            const zigzag = reader.number();
            decoded.value = {case: "integer", value: BigInt(zigzag % 2 === 0 ? zigzag / 2 : -(zigzag + 1) / 2)};
            continue;
        }
        const bytes = reader.bytes(),
            text = kind !== "data" && decodeLongAscii(bytes, 0, bytes.length);
        decoded.value = text ? new AsciiValue(kind, text) : {case: kind, value: copyBytes(bytes)};
    }
    return decoded;
}

function decodeEntry(reader: Unpacker): DictEntry {
    const decoded: DictEntry = {$typeName: "mcomp.v1.DictEntry", key: EMPTY, version: 0n, leftMs: 0n};
    while (reader.next()) {
        if (reader.is(2)) decoded.value = decodeValue(reader.message());
        else if (reader.is(3)) decoded.version = BigInt(reader.number());
        else if (reader.is(4)) decoded.leftMs = BigInt(reader.number());
        else throw unsupported;
    }
    return decoded;
}

function decodeJob(reader: Unpacker): Job {
    const decoded: Job = {
        $typeName: "mcomp.v1.Job",
        number: reader.takeWord(1),
        token: reader.takeWord(2),
        attempts: 0,
        phase: 0,
        dueMs: 0n,
        key: EMPTY,
        error: EMPTY,
        failedAtMs: 0n,
    };
    while (reader.next()) {
        if (reader.is(3)) decoded.attempts = reader.number();
        else if (reader.is(4)) decoded.value = decodeValue(reader.message());
        else if (reader.is(5)) decoded.phase = reader.number();
        else if (reader.is(6)) decoded.dueMs = BigInt(reader.number());
        else throw unsupported;
    }
    return decoded;
}

function decodeStepResult(reader: Unpacker): StepResult {
    const decoded: StepResult = {
        $typeName: "mcomp.v1.StepResult",
        found: false,
        version: 0n,
        number: 0n,
        jobs: [],
        nextPeriodMs: 0n,
    };
    while (reader.next()) {
        if (reader.is(1)) decoded.found = reader.number() > 0;
        else if (reader.is(2)) decoded.version = BigInt(reader.number());
        else if (reader.is(4)) decoded.sum = decodeValue(reader.message());
        else if (reader.is(6)) decoded.number = BigInt(reader.number());
        else if (reader.is(7)) decoded.jobs.push(decodeJob(reader.message()));
        else throw unsupported;
    }
    return decoded;
}

/** Parses `count` length-prefixed step results from a Resolve response. Returns undefined if any is missing. */
export function parseStepResults(answer: Uint8Array, count: number): StepResult[] | undefined {
    const results: StepResult[] = [];
    for (let at = 0; results.length < count;) {
        let length = 0,
            byte = 128;
        for (let shift = 0; byte >= 128 && shift < 28 && at < answer.length; shift += 7) {
            byte = answer[at++]!;
            length |= (byte & 127) << shift;
        }
        if (byte >= 128 || length > answer.length - at) return undefined;
        results.push(fromBinary(StepResultSchema, answer.subarray(at, (at += length))));
    }
    return results;
}

function decodeBatchResult(reader: Unpacker): DictBatchResult {
    const decoded: DictBatchResult = {$typeName: "mcomp.v1.DictBatchResult", done: 0, found: 0, needsStep: false};
    while (reader.next()) {
        if (reader.is(1)) decoded.done = reader.number();
        else if (reader.is(2)) decoded.found = reader.number();
        else throw unsupported;
    }
    return decoded;
}

function decodeResult(reader: Unpacker): Response["result"] {
    if (reader.is(DICT_GET)) {
        const inner = reader.message(),
            entry = inner.next() ? decodeEntry(inner.message()) : undefined;
        if (inner.next() || (entry && !inner.is(1))) throw unsupported;
        return {case: "dictGet", value: {$typeName: "mcomp.v1.DictGetResult", entry}};
    }
    if (reader.is(BATCH_FIELDS.dictGetMany)) return {case: "dictGetMany", value: deferEntries(reader.bytes())};
    if (reader.is(BATCH_FIELDS.dictPutMany)) return {case: "dictPutMany", value: decodeBatchResult(reader.message())};
    if (reader.is(TAKE)) return {case: "take", value: decodeTakeResult(reader.message())};
    if (reader.is(RELEASE)) return {case: "release", value: decodeReleaseResult(reader.message())};
    if (!reader.is(TRANSACTION)) throw unsupported;
    const inner = reader.message(),
        steps: StepResult[] = [];
    let answer: Uint8Array = EMPTY,
        reason = Reason.UNSPECIFIED;
    if (!inner.next() || !inner.is(1)) throw unsupported;
    const outcome = inner.number();
    while (inner.next()) {
        if (inner.is(ANSWER)) answer = inner.bytes();
        else if (inner.is(REASON)) reason = inner.number();
        else if (inner.is(STEPS)) steps.push(decodeStepResult(inner.message()));
        else throw unsupported;
    }
    return {
        case: "transaction",
        value: {
            $typeName: "mcomp.v1.TransactionResult",
            outcome,
            reason,
            failedCompares: [],
            found: [],
            answer,
            more: [],
            steps,
            refusal: 0,
            refusedStep: 0,
        },
    };
}

/** Decodes a successful response to a get, a batch, a lock or a transaction. Returns undefined if the generated code must
 *  decode it. */
export function decodeDictResponse(body: Uint8Array): Response | undefined {
    try {
        const reader = new Unpacker(body, 0, body.length);
        if (!reader.next() || !reader.is(1)) return undefined;
        const id = BigInt(reader.number());
        if (!reader.next() || !reader.is(2) || reader.number() !== (Status.OK as number) || !reader.next())
            return undefined;
        const result = decodeResult(reader);
        return reader.next()
            ? undefined
            : {$typeName: "mcomp.v1.Response", id, status: Status.OK, message: "", reason: 0, result};
    } catch (error) {
        if (error instanceof UnsupportedEncoding) return undefined;
        throw error;
    }
}
