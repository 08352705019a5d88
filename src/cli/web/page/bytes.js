// SPDX-License-Identifier: Apache-2.0
/** The panel of the Map tab: a hex dump around the selected byte, and the numbers that start there. */
import {rowVersions} from "./changes.js";
import {grid, regionAt} from "./grid.js";
import {isByteKnown, memory} from "./memory.js";
import {PAGE, el, fillTable, heading, hex, setText, table, escapeText} from "./text.js";

/** Decodes the bytes at offset `at` as numbers of various types.
 *  @param {Uint8Array} page
 *  @param {number} at
 *  @param {number} remaining known bytes */
function decodeNumbers(page, at, remaining) {
    const view = new DataView(page.buffer, page.byteOffset, page.byteLength);
    const rows = [["unsigned, 1 byte", view.getUint8(at)]];
    const real = (/** @type {number} */ value, /** @type {number} */ digits) =>
        Object.is(value, -0) ? "-0.0" : value.toPrecision(digits);
    if (remaining >= 4)
        rows.push(
            ["unsigned, 4 bytes", view.getUint32(at, true)],
            ["signed, 4 bytes", view.getInt32(at, true)],
            ["float", real(view.getFloat32(at, true), 7)],
        );
    if (remaining >= 8)
        rows.push(
            ["unsigned, 8 bytes", String(view.getBigUint64(at, true))],
            ["signed, 8 bytes", String(view.getBigInt64(at, true))],
            ["double", real(view.getFloat64(at, true), 15)],
        );
    return rows;
}

/** Draws the hex dump around `address`. @param {any} parts @param {number} address */
function drawHex(parts, address) {
    const first = address - (address % 256),
        page = memory.pages.get(Math.floor(first / PAGE)),
        region = grid.regions[regionAt(address)];
    const outside = grid.regions_ms && !grid.quota ? ", no region" : "";
    setText(
        parts.where,
        `${hex(address, grid.digits)}${region ? `, ${escapeText(region.name)} + ${address - region.at}` : outside}`,
    );
    if (!page || !isByteKnown(page, address)) {
        parts.hex.replaceChildren(page ? "The node does not answer, or you have no right to read this." : "…");
        fillTable(parts.numbers, ["Little-endian", ">Value"], []);
        return;
    }
    const now = performance.now(),
        /** @type {any[]} */ lines = [];
    for (let row = 0; row < 16; row++) {
        const at = (first % PAGE) + row * 16,
            name = (first + row * 16).toString(16).padStart(4, "0").slice(-4),
            both = rowVersions(page, at);
        both.forEach((bytes_then, n) => {
            const is_before = n + 1 < both.length,
                line = [
                    el(
                        "span",
                        {className: "muted"},
                        is_before ? `${name} A` : both.length > 1 ? "     B" : `${name}  `,
                    ),
                ];
            let letters = "";
            for (let i = 0; i < 16; i++) {
                const value = bytes_then[at + i],
                    chosen = !is_before && first + row * 16 + i === address;
                const kind = page.lit[at + i] > now ? (is_before ? "was" : "lit") : value ? "" : "zero";
                const is_known = isByteKnown(page, first + row * 16 + i),
                    digits = is_known ? value.toString(16).padStart(2, "0") : "??";
                line.push(el("span", {className: `${kind}${chosen ? " chosen" : ""}`}, digits), i === 7 ? " " : "");
                letters += !is_known ? " " : value >= 32 && value < 127 ? String.fromCharCode(value) : ".";
            }
            lines.push(...line, el("span", {className: "muted letters"}, ` ${letters}`), "\n");
        });
    }
    parts.hex.replaceChildren(...lines);
    const remaining = Math.min(PAGE - (address % PAGE), page.is_partial ? region.end - address : PAGE);
    const rows = decodeNumbers(page.bytes, address % PAGE, remaining).map(([name, value]) => ({
        key: String(name),
        cells: [name, String(value)],
    }));
    fillTable(parts.numbers, ["Little-endian", ">Value"], rows);
}

/** Creates the panel of the Map tab. @param {number} address @returns {import("./text.js").View} */
export function createBytesTab(address) {
    const parts = {where: el("span"), hex: el("div", {className: "hex"}), numbers: table("Numbers")};
    return {
        nodes: [heading("256 bytes", parts.where), parts.hex, heading("From the chosen byte on"), parts.numbers],
        draw: () => {
            drawHex(parts, address);
        },
    };
}
