// SPDX-License-Identifier: Apache-2.0
// JSON.stringify() support for errors and results. 64-bit integers are serialized as strings.

function toPlain(value: unknown, ancestors: readonly object[]): unknown {
    if (typeof value === "bigint" || typeof value === "symbol" || typeof value === "function") return String(value);
    if (typeof value !== "object" || value === null) return value;
    if (ancestors.includes(value)) return "[circular]";
    try {
        const path = [...ancestors, value],
            {toJSON} = value as {toJSON?: unknown};
        if (typeof toJSON === "function") return toPlain(toJSON.call(value), path);
        if (Array.isArray(value)) return value.map((item) => toPlain(item, path));
        const fields =
            value instanceof Error
                ? Object.assign({name: value.name, message: value.message}, value, {
                      stack: value.stack,
                      cause: value.cause,
                  })
                : value;
        return Object.fromEntries(Object.entries(fields).map(([key, item]) => [key, toPlain(item, path)]));
    } catch (error) {
        // logging an error must not throw another one
        return `[cannot be told: ${String(error)}]`;
    }
}

/** Returns a copy in which values that JSON cannot represent are strings. Errors keep their name, message, stack, cause
 *  and own properties. */
export function forJSON(value: unknown): unknown {
    return toPlain(value, []);
}

function toJSON(this: object): unknown {
    return forJSON({...this});
}

/** Adds a non-enumerable toJSON() method, so that JSON.stringify() accepts an object that contains bigints. */
export function withJSON<Value extends object>(value: Value): Value {
    return Object.defineProperty(value, "toJSON", {value: toJSON, configurable: true, writable: true});
}
