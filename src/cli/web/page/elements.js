// SPDX-License-Identifier: Apache-2.0
/** NumPy's element types: their names, their sizes, and their values as text. */

const BFLOAT16 = "<V2";
/** Only this many bytes of an element are shown. */
export const SHOWN_BYTES = 256;
/** @type {Record<string, string>} */
const KINDS = {i: "int", u: "uint", f: "float", c: "complex", m: "timedelta", M: "datetime"};
/** @type {Record<string, number>} */
const NANOSECONDS = {D: 864e11, h: 36e11, m: 6e10, s: 1e9, ms: 1e6, us: 1e3, ns: 1};

/** Returns the size in bytes of a type such as "<f8". @param {string} type */
export const typeBytes = (type) => parseInt(type.slice(2), 10) * (type[1] === "U" ? 4 : 1);

/** @param {string} type */
export const isRecord = (type) => type.startsWith(">V");

/** Returns a type's usual name, such as "float64". @param {string} type */
export function typeName(type) {
    if (type === BFLOAT16) return "bfloat16";
    if (isRecord(type)) return "records";
    if (!KINDS[type[1]]) return type[1] === "b" ? "bool" : type.slice(1);
    return `${type[0] === ">" ? "big-endian " : ""}${KINDS[type[1]]}${typeBytes(type) * 8}${/\[.*/.exec(type) ?? ""}`;
}

/** A field of a record, with `count` elements of a plain type.
 *  @typedef {{name: string, type: string, offset: number, count: number}} Field */

/** Flattens a record's fields, given as a Python list. Returns null unless they are valid and take `size` bytes.
 *  @param {string} text @param {number} size */
export function parseFields(text, size) {
    const /** @type {Field[]} */ fields = [];
    let offset = 0;
    const add = (/** @type {any[]} */ list, /** @type {string} */ prefix) => {
        for (const [label, type, shape = []] of list) {
            const name = prefix + [label].flat().at(-1),
                count = shape.reduce((/** @type {number} */ a, /** @type {number} */ b) => a * b, 1),
                start = offset;
            if (Array.isArray(type)) add(type, `${name}${count === 1 ? "" : "[0]"}.`);
            else if (label) fields.push({name, type, offset, count}); // padding has no name
            offset = start + count * (Array.isArray(type) ? offset - start : typeBytes(type));
        }
    };
    const json = text.replace(/'(?:\\.|[^'\\])*'|"(?:\\.|[^"\\])*"|\(|,?\s*[)\]]/g, (token) =>
        /^['"]/.test(token) ? JSON.stringify(token.slice(1, -1)) : token === "(" ? "[" : "]",
    );
    try {
        add(JSON.parse(json.replace(/ # aligned$/, "")), "");
    } catch {
        return null;
    }
    return offset === size ? fields : null;
}

/** Formats a float of 2, 4 or 8 bytes. @param {bigint} bits @param {number} size */
function formatFloat(bits, size) {
    if (size === 8) return String(new Float64Array(BigUint64Array.of(bits).buffer)[0]);
    const word = Number(bits);
    if (size === 4) {
        const [value] = new Float32Array(Uint32Array.of(word).buffer);
        return String(
            [6, 7, 8, 9]
                .map((digits) => Number(value.toPrecision(digits)))
                .find((short) => Math.fround(short) === value) ?? value,
        );
    }
    const exponent = (word >> 10) & 31,
        fraction = word & 1023;
    const magnitude =
        exponent === 31
            ? fraction
                ? NaN
                : Infinity
            : (fraction + (exponent ? 1024 : 0)) * 2 ** ((exponent || 1) - 25);
    return String(Number(magnitude.toPrecision(5)) * (word >> 15 ? -1 : 1));
}

/** Formats a datetime or timedelta. @param {string} type @param {bigint} ticks */
function formatTime(type, ticks) {
    if (ticks === -(2n ** 63n)) return "NaT";
    const unit = /\[(.*)\]/.exec(type)?.[1] ?? "";
    if (type[1] === "m") return `${ticks} ${unit}`;
    const date = new Date(
        Object.hasOwn(NANOSECONDS, unit) ? Number((ticks * BigInt(NANOSECONDS[unit])) / 1000000n) : NaN,
    );
    return Number.isNaN(date.getTime())
        ? `1970 + ${ticks} ${unit}`
        : date.toISOString().replace(/((T00:00:00)?\.000)?Z/, "");
}

/** Formats one element. Types that the page cannot decode are shown in hexadecimal.
 *  @param {string} type @param {Uint8Array} bytes @returns {string} */
export function formatElement(type, bytes) {
    const kind = type[1],
        size = bytes.length;
    const bits = (from = 0, length = size) => {
        const part = bytes.slice(from, from + length);
        return (type[0] === ">" ? part : part.reverse()).reduce((all, byte) => (all << 8n) | BigInt(byte), 0n);
    };
    if (type === BFLOAT16) return formatFloat(bits() << 16n, 4);
    if (kind === "b") return bits() ? "True" : "False";
    if (kind === "u") return String(bits());
    if (kind === "i") return String(BigInt.asIntN(size * 8, bits()));
    if (kind === "m" || kind === "M") return formatTime(type, BigInt.asIntN(64, bits()));
    if (kind === "f" && [2, 4, 8].includes(size)) return formatFloat(bits(), size);
    if (kind === "c" && [8, 16].includes(size))
        return `${[0, size / 2].map((from) => formatFloat(bits(from, size / 2), size / 2)).join("+")}j`.replace(
            "+-",
            "-",
        );
    const more = size < typeBytes(type) ? "…" : "";
    if (kind !== "S" && kind !== "U")
        return `0x${[...bytes].map((byte) => byte.toString(16).padStart(2, "0")).join("")}${more}`;
    const points = Array.from({length: kind === "U" ? size / 4 : 0}, (_, i) =>
        Math.min(Number(bits(i * 4, 4)), 0x10ffff),
    );
    const text = kind === "U" ? String.fromCodePoint(...points) : new TextDecoder().decode(bytes);
    return text.endsWith("\0") ? text.replace(/\0+$/, "") : text + more;
}
