// SPDX-License-Identifier: Apache-2.0
// What JSON.stringify() makes of errors and results: 64-bit numbers are text there.

function toPlain(value: unknown, above: readonly object[]): unknown {
    if (typeof value === "bigint" || typeof value === "symbol" || typeof value === "function")
        return String(value);
    if (typeof value !== "object" || value === null)
        return value;
    if (above.includes(value))
        return "[circular]";
    try {
        const inside = [...above, value], {toJSON} = value as {toJSON?: unknown};
        if (typeof toJSON === "function")
            return toPlain(toJSON.call(value), inside);
        if (Array.isArray(value))
            return value.map((item) => toPlain(item, inside));
        const own = value instanceof Error ? Object.assign({name: value.name, message: value.message}, value, {stack: value.stack, cause: value.cause}) : value;
        return Object.fromEntries(Object.entries(own).map(([key, item]) => [key, toPlain(item, inside)]));
    } catch (error) { // who logs an error wants no other one
        return `[cannot be told: ${String(error)}]`;
    }
}

/** A value with all that JSON has no form for as text. Errors have what belongs to them. */
export function forJSON(value: unknown): unknown {
    return toPlain(value, []);
}

function toJSON(this: object): unknown {
    return forJSON({...this});
}

/** Lets JSON.stringify() take an object with bigints. It has no more properties to be seen than before. */
export function withJSON<Value extends object>(value: Value): Value {
    return Object.defineProperty(value, "toJSON", {value: toJSON, configurable: true, writable: true});
}
