// SPDX-License-Identifier: Apache-2.0
/** The elements of an array, as a table that starts at an index of the user's choice. */
import {SHOWN_BYTES, formatElement, isRecord, parseFields, typeBytes, typeName} from "./elements.js";
import {grid} from "./grid.js";
import {fetchRanges} from "./memory.js";
import {count, el, escapeText, fillTable, table} from "./text.js";

const ROWS = 16,
    COLUMNS = 8,
    FIELDS_BYTES_MAX = 65536;

/** @typedef {import("./grid.js").Region} Region @typedef {import("./elements.js").Field} Field */

/** Describes an array's type and shape, such as "float64, 1,000 × 3". @param {Region} region */
export const describeArray = ({type, shape}) =>
    `${typeName(type ?? "")}, ${shape.map((/** @type {any} */ length) => count(Number(length))).join(" × ") || "one element"}`;

/** Returns the fields of an array of records, or null if they cannot be read. @param {Region} region */
async function fetchFields({name, type}) {
    const list = grid.regions.find((region) => region.name === `${name}.dtype` && region.bytes <= FIELDS_BYTES_MAX);
    const [bytes] = list ? await fetchRanges([[list.at, list.bytes]]) : [null];
    return bytes && parseFields(new TextDecoder().decode(bytes), typeBytes(type ?? ""));
}

/** Returns the table's columns, starting at column `first`. @param {Field[]} fields @param {number} first */
function listColumns(fields, first) {
    const columns = [];
    for (const {name, type, offset, count: length} of fields) {
        for (let i = first; i < length && columns.length < COLUMNS; i++)
            columns.push({
                name: !name ? String(i) : length === 1 ? name : `${name}[${i}]`,
                type,
                offset: offset + i * typeBytes(type),
            });
        first = Math.max(0, first - length);
    }
    return columns;
}

/** Converts a row's number to its index, such as "2, 7". @param {number} row @param {number[]} shape */
function formatIndex(row, shape) {
    const index = [];
    for (const length of shape.toReversed()) {
        index.unshift(row % length);
        row = Math.floor(row / length);
    }
    return index.join(", ");
}

/** Reads the table. Its columns are the fields of a record, or else the last of several axes.
 *  @param {Region} region @param {string} start the first index, as typed */
async function fetchTable(region, start) {
    const type = region.type ?? "",
        /** @type {number[]} */ shape = region.shape.map(Number),
        record = isRecord(type) ? await fetchFields(region) : null;
    const width = !record && shape.length > 1 ? (shape.pop() ?? 1) : 0,
        fields = record ?? [{name: width ? "" : "Value", type, offset: 0, count: width || 1}];
    const limits = [...shape, fields.reduce((sum, field) => sum + field.count, 0)],
        typed = (start.match(/[^\s,[\]]+/g) ?? []).map(Number);
    if (!typed.every((i, axis) => Number.isInteger(i) && -limits[axis] <= i && i < limits[axis]))
        return {
            headers: [],
            rows: [],
            warning: `There is no such index. The last is ${limits.map((limit) => limit - 1).join(", ")}.`,
        };
    const index = limits.map((limit, axis) => ((typed[axis] ?? 0) + limit) % limit),
        columns = listColumns(fields, index[shape.length]),
        first = shape.reduce((row, length, axis) => row * length + index[axis], 0),
        row_bytes = typeBytes(type) * (width || 1);
    const numbers = Array.from({length: Math.min(ROWS, region.bytes / row_bytes - first)}, (_, i) => first + i);
    const found = await fetchRanges(
        numbers.flatMap((row) =>
            columns.map((column) => [
                region.at + row * row_bytes + column.offset,
                Math.min(typeBytes(column.type), SHOWN_BYTES),
            ]),
        ),
    );
    const rows = numbers.map((row, i) => {
        const cells = columns.map((column, n) => {
            const bytes = found[i * columns.length + n];
            return bytes ? escapeText(formatElement(column.type, bytes)) : "?";
        });
        return {key: `${row}/${columns.length}`, cells: [formatIndex(row, shape), ...cells]};
    });
    const warnings = [
        found.includes(null)
            ? "Elements shown as ? are unknown: their node does not answer, or you have no right to read them."
            : "",
        isRecord(type) && !record ? `The fields are unknown, because region ${region.name}.dtype cannot be read.` : "",
    ];
    return {
        headers: ["Index", ...columns.map(({name}) => `>${escapeText(name)}`)],
        rows,
        warning: warnings.join(" ").trim(),
    };
}

/** Creates the view of an array's elements.
 *  @param {string} name of the region @param {() => void} reload @returns {import("./text.js").View} */
export function createArrayView(name, reload) {
    const hint = "Start at an index, such as 500 or 500, 8",
        elements = table("Elements"),
        start = el("input", {
            className: "search",
            placeholder: hint,
            ariaLabel: hint,
            autocomplete: "off",
            oninput: reload,
        });
    return {
        nodes: [start, el("div", {className: "elements", tabIndex: 0}, elements)],
        load: async (isCurrent) => {
            const region = grid.regions.find((other) => other.name === name && other.type);
            const {headers, rows, warning} = region
                ? await fetchTable(region, start.value)
                : {headers: [], rows: [], warning: ""};
            if (isCurrent()) fillTable(elements, headers, rows);
            return warning;
        },
    };
}
