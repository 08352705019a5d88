// SPDX-License-Identifier: Apache-2.0
// Values of dictionaries and jobs, with the types that programs in all languages see.
import {create} from "@bufbuild/protobuf";
import {fail} from "../base/errors.js";
import {type Value as Stored, ValueSchema} from "../gen/mcomp_pb.js";
import {checkWellFormed, parseValue, stringifyValue} from "./json_value.js";

const INTEGER_LEAST = -(1n << 63n), INTEGER_MOST = (1n << 63n) - 1n, VALUE_MOST = 1 << 20;

/** What fits into a value. */
function within(bytes: Uint8Array): Uint8Array {
    if (bytes.length > VALUE_MOST)
        throw fail("INVALID_ARGUMENT", `a value of ${bytes.length} bytes: values have up to 1 MiB. Store it in parts, or in a region`);
    return bytes;
}

/** Errors: INVALID_ARGUMENT if the text has an unpaired surrogate. */
export function encodeText(text: string, what: string): Buffer {
    const bytes = Buffer.from(text);
    if (bytes.length !== text.length) // ASCII needs no check
        checkWellFormed(text, what);
    return bytes;
}

/** Returns the text, or a copy of the bytes if they are not UTF-8. */
export function decodeText(bytes: Uint8Array): string | Buffer {
    const copy = Buffer.from(bytes), text = copy.toString();
    return text.includes("\ufffd") && !copy.equals(Buffer.from(text)) ? copy : text;
}

function decodeJSON(bytes: Uint8Array): unknown {
    const text = decodeText(bytes);
    try {
        return typeof text === "string" ? parseValue(text) : text;
    } catch {
        return Buffer.from(bytes);
    }
}

/** Errors: TypeError; McompError INVALID_ARGUMENT. */
export function encode(value: unknown): Stored["value"] {
    if (typeof value === "string")
        return {case: "text", value: within(encodeText(value, "the value"))};
    if (value instanceof Uint8Array)
        return {case: "data", value: Buffer.from(within(value))}; // a copy: what is sent again must be the same
    if (typeof value === "number" && (!Number.isSafeInteger(value) || Object.is(value, -0)))
        return {case: "real", value};
    if (typeof value === "number" || typeof value === "bigint") {
        const integer = BigInt(value);
        if (integer < INTEGER_LEAST || integer > INTEGER_MOST)
            throw fail("INVALID_ARGUMENT", `${integer} does not fit into 64 bits: store it as a string`);
        return {case: "integer", value: integer};
    }
    return {case: "json", value: within(Buffer.from(stringifyValue(value)))};
}

/** Never fails: malformed text or JSON, which clients up to 0.3 could store, is returned as a Buffer. */
export function decode(stored: Stored | undefined): unknown {
    const {value} = stored ?? create(ValueSchema);
    switch (value.case) {
        case "text": return decodeText(value.value);
        case "json": return decodeJSON(value.value);
        case "data": return Buffer.from(value.value);
        case "integer": return Number.isSafeInteger(Number(value.value)) ? Number(value.value) : value.value;
        default: return value.value;
    }
}
