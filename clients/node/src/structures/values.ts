// SPDX-License-Identifier: Apache-2.0
// Converts dictionary, job and log values to and from the typed form that clients in all languages share.
import {create} from "@bufbuild/protobuf";
import {isUtf8} from "node:buffer";
import {fail} from "../base/errors.js";
import {type Value as Stored, ValueSchema} from "../gen/mcomp_pb.js";
import type {ItemValue, ValueDecoder} from "../wire/batches.js";
import {asBuffer, AsciiValue, type Content, copyBytes, decodeLongAscii, LONG_TEXT_BYTES} from "../wire/text.js";
import {checkWellFormed, parseValue, stringifyValue} from "./json_value.js";

const INT64_MIN = -(1n << 63n),
    INT64_MAX = (1n << 63n) - 1n,
    VALUE_BYTES_MAX = 16 << 20;

/** Returns the bytes. Errors: INVALID_ARGUMENT if they exceed the maximum value size. */
function checkSize<Bytes extends Content>(bytes: Bytes): Bytes {
    if (bytes.length > VALUE_BYTES_MAX)
        throw fail(
            "INVALID_ARGUMENT",
            `a value of ${bytes.length} bytes: values have up to 16 MiB. Store it in parts, or in a region`,
        );
    return bytes;
}

/** Encodes text as UTF-8. An unpaired surrogate becomes U+FFFD, or fails with INVALID_ARGUMENT if `strict` is set. */
export function encodeText(text: string, what: string, strict: boolean): Buffer {
    const bytes = Buffer.from(text);
    if (strict && bytes.length !== text.length)
        // ASCII needs no check
        checkWellFormed(text, what);
    return bytes;
}

/** Returns true if the text is its own UTF-8 encoding. */
export function isAscii(text: string): boolean {
    return Buffer.byteLength(text) === text.length;
}

/** Returns the text, or a copy of the bytes if they are not UTF-8. */
export function decodeText(bytes: Uint8Array): string | Buffer {
    const text = asBuffer(bytes).toString();
    return text.includes("\ufffd") && !isUtf8(bytes) ? copyBytes(bytes) : text;
}

/** Parses a result of decodeText(). Returns the bytes if they are not JSON. */
export function decodeJSON(text: string | Buffer): unknown {
    try {
        return typeof text === "string" ? parseValue(text) : text;
    } catch {
        return Buffer.from(text);
    }
}

function encodeString(kind: "text" | "json", text: string, strict: boolean): Stored["value"] {
    return text.length >= LONG_TEXT_BYTES && isAscii(text)
        ? new AsciiValue(kind, checkSize(text))
        : {case: kind, value: checkSize(encodeText(text, "the value", strict))};
}

/** Converts a JavaScript value to its stored form. Errors: TypeError; McompError INVALID_ARGUMENT. */
export function encode(value: unknown, strict = true): Stored["value"] {
    if (typeof value === "string") return encodeString("text", value, strict);
    if (value instanceof Uint8Array) return {case: "data", value: copyBytes(checkSize(value))}; // copied, so that a retry sends the same bytes
    if (typeof value === "number" && (!Number.isSafeInteger(value) || Object.is(value, -0)))
        return {case: "real", value};
    if (typeof value === "number" || typeof value === "bigint") {
        const integer = BigInt(value);
        if (integer < INT64_MIN || integer > INT64_MAX)
            throw fail("INVALID_ARGUMENT", `${integer} does not fit into 64 bits: store it as a string`);
        return {case: "integer", value: integer};
    }
    return encodeString("json", stringifyValue(value, strict), false);
}

/** Like encode(), for a caller that copies the result at once. Bytes and ASCII text are returned as they are. */
export function encodeInPlace(value: unknown, strict = true): ItemValue {
    if (value instanceof Uint8Array) return {case: "data", value: checkSize(value)};
    if (typeof value !== "string") return encode(value, strict);
    return isAscii(value)
        ? {case: "text", value: checkSize(value)}
        : {case: "text", value: checkSize(encodeText(value, "the value", strict))};
}

/** Converts a stored value to JavaScript. Never fails: malformed text or JSON is returned as a Buffer. */
export function decode(stored: Stored | undefined): unknown {
    const {value} = stored ?? create(ValueSchema);
    if (value instanceof AsciiValue) return value.case === "text" ? value.text : decodeJSON(value.text);
    switch (value.case) {
        case "text":
            return decodeText(value.value);
        case "json":
            return decodeJSON(decodeText(value.value));
        case "data":
            // bytes that fill their ArrayBuffer were already copied out of the response
            return value.value.length === value.value.buffer.byteLength
                ? asBuffer(value.value)
                : copyBytes(value.value);
        case "integer":
            return Number.isSafeInteger(Number(value.value)) ? Number(value.value) : value.value;
        default:
            return value.value;
    }
}

/** Decodes the values of a batch as decode() does, but without copying them first. */
export const VALUE_DECODER: ValueDecoder = {
    content(type, data, start, end) {
        const decoded = decodeLongAscii(data, start, end) ?? data.toString(undefined, start, end),
            text = decoded.includes("\ufffd") ? decodeText(data.subarray(start, end)) : decoded;
        return type === "text" ? text : decodeJSON(text);
    },
    message: decode,
};
