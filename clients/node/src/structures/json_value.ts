// SPDX-License-Identifier: Apache-2.0
// JSON for stored values. Unlike JSON.stringify() and JSON.parse(), these functions keep large integers exact. What
// JSON cannot represent is refused if `strict` is set, and otherwise converted as by JSON.stringify().
import {randomUUID} from "node:crypto";
import {types} from "node:util";
import {fail} from "../base/errors.js";

const DEPTH_MAX = 512; // maximum nesting of arrays and objects in strict mode, in all clients
const LENGTH_MAX = 16 << 20; // the maximum value length, so serialization can stop there
const STRING_OR_NON_FINITE = /"[^"\\]*(?:\\.[^"\\]*)*"|NaN|-?Infinity/g;
// A token that starts with 17 digits, or with 16 of which the first is 9, may be an integer beyond 2^53.
const LARGE_NUMBER = /(?:^|[\s,:[])-?(?:9|\d\d)\d{15}/;
const NEEDS_ESCAPE = /["\\\p{Cc}\p{Surrogate}]/u;

const HINTS: Readonly<Record<string, string>> = {
    Map: "convert it with Object.fromEntries()",
    Set: "convert it with Array.from()",
    Promise: "await it",
    Date: "it is an invalid date, so check how it was created, or use null",
    Uint8Array: "store bytes as a value of their own, or convert them to base64",
    Undefined: "use null",
};

/** Returns the text. Errors: INVALID_ARGUMENT if it has an unpaired surrogate, which UTF-8 cannot represent. */
export function checkWellFormed(text: string, what: string): string {
    if (!text.isWellFormed())
        throw fail(
            "INVALID_ARGUMENT",
            `${what} has an unpaired surrogate, as if it was cut within a character: repair it with toWellFormed()`,
        );
    return text;
}

function quote(text: string, strict: boolean): string {
    if (!NEEDS_ESCAPE.test(text)) return `"${text}"`;
    return JSON.stringify(strict ? checkWellFormed(text, "a string within the value") : text);
}

/** Numbers that are not safe integers get a fraction or an exponent, so that all languages read them as floating
 *  point. */
function formatNumber(value: number): string {
    if (!Number.isFinite(value))
        throw fail(
            "INVALID_ARGUMENT",
            `JSON cannot represent ${value}: store it as a value of its own, or use null or a string`,
        );
    if (Object.is(value, -0)) return "-0.0";
    return Math.abs(value) > Number.MAX_SAFE_INTEGER ? value.toExponential() : String(value);
}

/** Returns "Object", "Map", "Date" and so on. Unlike instanceof, this also works for objects from another realm, such
 *  as a test sandbox. */
function typeName(value: unknown): string {
    return Object.prototype.toString.call(value).slice("[object ".length, -1);
}

function describeUnsupported(value: unknown): string {
    const name = typeName(value);
    return `a value of type ${name} cannot be stored as JSON: ${HINTS[name] ?? "convert it to a plain object, array, string or number"}`;
}

/** Applies an object's toJSON(). Strict mode leaves Buffers and invalid Dates alone, because they would come back as an
 *  object and as null. */
function applyToJSON(value: unknown, key: string | number, strict: boolean): unknown {
    if ((typeof value !== "object" && typeof value !== "function") || value === null) return value;
    const {toJSON} = value as {toJSON?: unknown};
    if (typeof toJSON !== "function") return value;
    if (strict && (ArrayBuffer.isView(value) || (types.isDate(value) && Number.isNaN(value.getTime())))) return value;
    return toJSON.call(value, String(key));
}

function formatObject(value: object, depth: number, strict: boolean): string {
    if (depth === DEPTH_MAX) {
        if (!strict) return JSON.stringify(value); // it detects cycles, and needs less stack
        throw new TypeError(`the value contains itself, or has more than ${DEPTH_MAX} levels of nesting: flatten it`);
    }
    let text = "";
    if (Array.isArray(value)) {
        for (let i = 0; i < value.length && text.length <= LENGTH_MAX; i++)
            text += (i ? "," : "") + (format(applyToJSON(value[i], i, strict), depth + 1, strict) ?? "null");
        return `[${text}]`;
    }
    const keys = Object.keys(value),
        prototype = Object.getPrototypeOf(value) as object | null;
    if (!prototype && JSON.isRawJSON(value)) return JSON.stringify(value);
    if (typeName(value) !== "Object") {
        if (strict) throw new TypeError(describeUnsupported(value));
        if (types.isBoxedPrimitive(value)) return JSON.stringify(value);
    } else if (strict && keys.length === 0 && prototype && Object.getPrototypeOf(prototype)) {
        throw new TypeError(
            "an instance of a class has no public fields, and would be stored as {}: give the class a method toJSON()",
        );
    }
    for (const key of keys) {
        const member = applyToJSON((value as Record<string, unknown>)[key], key, strict);
        // a missing property also reads as undefined, so strict mode allows that
        const formatted = member === undefined ? undefined : format(member, depth + 1, strict);
        if (formatted !== undefined) text += `${text && ","}${quote(key, strict)}:${formatted}`;
        if (text.length > LENGTH_MAX) break;
    }
    return `{${text}}`;
}

/** Returns undefined for a value that JSON omits. */
function format(value: unknown, depth: number, strict: boolean): string | undefined {
    switch (typeof value) {
        case "string":
            return quote(value, strict);
        case "number":
            return strict || Number.isFinite(value) ? formatNumber(value) : "null";
        case "bigint":
        case "boolean":
            return String(value);
        case "object":
            return value === null ? "null" : formatObject(value, depth, strict);
        default:
            if (strict) throw new TypeError(describeUnsupported(value));
            return undefined;
    }
}

/** Serializes a value as JSON. Errors: TypeError; McompError INVALID_ARGUMENT. */
export function stringifyValue(value: unknown, strict: boolean): string {
    const isBinary = ArrayBuffer.isView(value) || value instanceof ArrayBuffer;
    const text = isBinary ? undefined : format(applyToJSON(value, "", strict), 0, strict);
    if (text === undefined) throw new TypeError(describeUnsupported(value));
    if (text.length > LENGTH_MAX)
        throw fail(
            "INVALID_ARGUMENT",
            "the value is too long as JSON: values have up to 16 MiB. Store it in parts, or in a region",
        );
    return text;
}

/** A reviver that replaces an integer that JSON.parse() may have rounded with the exact bigint. */
function reviveInteger(_key: string, value: unknown, {source = ""}: {source?: string}): unknown {
    return typeof value === "number" && !Number.isSafeInteger(value) && /^-?\d+$/.test(source) ? BigInt(source) : value;
}

/** Parses JSON, returning integers beyond 2^53 as bigints. Accepts NaN and Infinity, which Python writes. Errors:
 *  SyntaxError; RangeError if it is nested too deeply. */
export function parseValue(text: string): unknown {
    try {
        // A reviver makes parsing several times slower. The first test is faster than the second.
        return /\d{16}/.test(text) && LARGE_NUMBER.test(text) ? JSON.parse(text, reviveInteger) : JSON.parse(text);
    } catch {
        JSON.parse(text.replace(/NaN|Infinity/g, "0 ")); // throws unless these words were the only problem
    }
    // Pass these words as strings with a prefix that no real string has.
    const prefix = randomUUID();
    const marked = text.replace(STRING_OR_NON_FINITE, (token) => (token[0] === '"' ? token : `"${prefix}${token}"`));
    return JSON.parse(marked, (key, value: unknown, context) =>
        typeof value === "string" && value.startsWith(prefix)
            ? Number(value.slice(prefix.length))
            : reviveInteger(key, value, context),
    );
}
