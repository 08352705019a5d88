// SPDX-License-Identifier: Apache-2.0
/** Helpers for formatting numbers and text, and for building DOM elements. */

export const KIB = 1024,
    MIB = KIB * KIB,
    GIB = KIB * MIB,
    TIB = KIB * GIB,
    PAGE = 4096;
export const READ_ONLY = "This page is read-only: start it with mcomp web --write";
export const HASHED_NAMES =
    "The grid keeps only the start and a hash of an array's long name. Type the whole name, and it is listed in full.";

/** Formats a number of bytes with a unit. @param {number} n */
export function bytes(n) {
    const [factor, unit] =
        n >= TIB
            ? [TIB, "TiB"]
            : n >= GIB
              ? [GIB, "GiB"]
              : n >= MIB
                ? [MIB, "MiB"]
                : n >= KIB
                  ? [KIB, "KiB"]
                  : [1, "B"];
    const value = n / factor;
    return `${value >= 100 || value % 1 === 0 ? Math.round(value) : value.toPrecision(3)} ${unit}`;
}

/** Formats an integer with all its digits. @param {number} n */
export const exact = (n) => n.toLocaleString("en");

/** Rounds to significant digits, and never uses an exponent for a large number. @param {number} n @param {number} digits */
const round = (n, digits) => (n < 10 ** digits - 0.5 ? n.toPrecision(digits) : exact(Math.round(n)));

/** Formats a count for display. @param {number} n */
export function count(n) {
    if (n >= 999500) return `${round(n / 1e6, 3)} M`;
    if (n >= 1e4) return `${round(n / 1e3, 3)} k`;
    return n % 1 === 0 ? exact(n) : round(n, 2);
}

/** Formats a duration given in nanoseconds. @param {number} ns */
export function formatNanoseconds(ns) {
    if (ns >= 1e9) return `${round(ns / 1e9, 3)} s`;
    return ns >= 1e6 ? `${round(ns / 1e6, 3)} ms` : `${Math.round(ns / 1e3)} µs`;
}

/** Converts a position in C order to an index. @param {number} position @param {number[]} shape */
export function unravel(position, shape) {
    const index = [];
    for (const length of shape.toReversed()) {
        index.unshift(position % length);
        position = Math.floor(position / length);
    }
    return index;
}

/** Formats a table's id as an index has it. @param {string} id @param {string} type of the table's ids */
export const formatId = (id, type) => (type === "str" ? JSON.stringify(id) : id);

/** Formats a duration given in seconds. @param {number} seconds */
export function formatSeconds(seconds) {
    if (seconds < 1) return "under 1 s";
    if (seconds < 60) return `${Math.floor(seconds)} s`;
    if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
    return seconds < 172800
        ? `${Math.floor(seconds / 3600)} h ${Math.floor((seconds % 3600) / 60)} min`
        : `${Math.floor(seconds / 86400)} days`;
}

/** Formats the local date and time, in a form that the commands and the search accept. @param {number} ms since 1970 */
export const fullTime = (ms) =>
    new Date(ms - new Date(ms).getTimezoneOffset() * 60000).toISOString().slice(0, 19).replace("T", " ");

/** Formats the local time of day. @param {number} ms since 1970 */
export const clock = (ms) => fullTime(ms).slice(11);

/** Returns the time, with the date if that is not today. @param {number} ms since 1970 */
export const dateTime = (ms) => (new Date(ms).toDateString() === new Date().toDateString() ? clock(ms) : fullTime(ms));

/** Formats a moment's time so that typing it leads to the same moment.
 *  @param {{ms: number, round: number}} moment @param {(ms: number) => string} [format] without the milliseconds */
export function momentTime({ms, round: number}, format = dateTime) {
    const fraction = Math.floor(ms) % 1000;
    return `${format(Math.floor(ms))}${number || fraction ? `.${String(fraction).padStart(3, "0")}` : ""}`;
}

/** Formats a count and a noun, such as "2 nodes". @param {number} n @param {string} noun */
export const plural = (n, noun) => `${n} ${noun}${n === 1 ? "" : "s"}`;

/** Formats an address in hexadecimal. @param {number} address @param {number} [digits] */
export const hex = (address, digits = 8) => `0x${address.toString(16).padStart(digits, "0")}`;

/** Invisible characters that belong to ordinary text: joiners in the scripts that use them and in emoji, and the tags of
 *  regional flags. Elsewhere they would make different keys look alike. */
const SPELLING = [
    /(?<=[\p{L}\p{M}])(?<![\p{sc=Latin}\p{sc=Greek}\p{sc=Cyrillic}\p{sc=Han}])[\u200c\u200d]/u,
    /(?<=[\p{L}\p{N}])[\u200c\u200d](?=\p{sc=Arabic})/u,
    /(?<=[\p{Extended_Pictographic}\p{Emoji_Modifier}])\u200d(?=\p{Extended_Pictographic})/u,
    /\u{1f3f4}[\u{e0061}-\u{e007a}]{5}\u{e007f}/u,
];
const INVISIBLE = new RegExp(`(${SPELLING.map(({source}) => source).join("|")})|[\\p{Cc}\\p{Cf}\\p{Zl}\\p{Zp}]`, "gu");

/** Truncates untrusted text, and escapes invisible and bidirectional control characters.
 *  @param {string} text
 *  @param {number} [limit] in characters */
export function escapeText(text, limit = 200) {
    const cut = text.length > limit ? `${text.slice(0, limit).replace(/\p{Surrogate}$/u, "")}…` : text;
    return cut.replace(
        INVISIBLE,
        (c, /** @type {string | undefined} */ spelling) =>
            spelling ?? `\\u${(c.codePointAt(0) ?? 0).toString(16).padStart(4, "0")}`,
    );
}

/** Returns an error's message, escaped and ending with a full stop. @param {unknown} error */
export const errorText = (error) => escapeText(/** @type {Error} */ (error).message, 1000).replace(/(?<![.?…])$/, ".");

/** Maps the parts of a multi-node dictionary (dict-1/NAME, dict-2/NAME, …) to dict/NAME. Other names are unchanged.
 *  @param {string} region
 *  @returns {string} */
export const baseName = (region) => region.replace(/^dict-\d+\//, "dict/");

/** Returns a test for names that contain `text`, whatever their case and Unicode normalization.
 *  @param {string} text */
export function createFilter(text) {
    const fold = (/** @type {string} */ name) => name.normalize().toUpperCase(),
        part = fold(text);
    return (/** @type {{name: string}} */ {name}) => !part || fold(name).includes(part);
}

/** The contents of a tab. `draw` updates them from what the page already knows. `load` fetches more, and may return a
 *  warning; its argument returns false once a later call has superseded it. `problem` returns an error that does not
 *  come from `load`. `isOutdated` returns true if the tab must be created again.
 *  @typedef {{nodes: any[], draw?: () => void, load?: (isCurrent: () => boolean) => Promise<string | void>, problem?:
 *  () => string, isOutdated?: () => boolean}} View */

/** Returns the element with this id. @param {string} id @returns {any} */
export const $ = (id) => document.getElementById(id);

/** Creates an element. Strings become text nodes, so data from the grid is never parsed as markup.
 *  @param {string} tag
 *  @param {Record<string, any>} [props] set as attributes if the element has no such property
 *  @param {...any} children
 *  @returns {any} */
export function el(tag, props = {}, ...children) {
    const element = document.createElement(tag);
    for (const [name, value] of Object.entries(props)) {
        if (name in element) /** @type {any} */ (element)[name] = value;
        else element.setAttribute(name, value);
    }
    element.append(...children.flat().filter((child) => child !== null && child !== undefined && child !== false));
    return element;
}

/** @param {string} title @param {any} [caption] an element shown on the right */
export const heading = (title, caption) => el("h2", {}, title, caption);
/** Creates an empty table with an accessible label. @param {string} label */
export const table = (label) => el("table", {ariaLabel: label});

/** Creates one entry of a legend. @param {string} colour @param {string} text @param {string} [name] CSS class */
export function swatch(colour, text, name = "") {
    const square = el("i", {className: "swatch"});
    square.style.background = colour;
    return el("span", {className: name}, square, text);
}

/** Sets an element's text only if it differs, to avoid disturbing focus, selection and screen readers.
 *  @param {any} element
 *  @param {string} text */
export const setText = (element, text) => {
    if (element && element.textContent !== text) element.textContent = text;
};

/** Gives an element a bar, or removes it. @param {any} element @param {number} [share] from 0 to 1 */
export function setShare(element, share) {
    element.classList.toggle("meter", Number.isFinite(share));
    if (share !== undefined) element.style.setProperty("--share", `${100 * share}%`);
}

/** Updates a table in place, changing only the cells that differ. A header that starts with ">" is right-aligned. A
 *  cell is a string, {text, title}, {text, go} for a button, or {text, expand} for a value that can be opened. A cell
 *  with `span` covers that many columns, and continues the row above. `tone` colours a cell, and `share` gives it
 *  a bar that is filled to that fraction.
 *  @param {any} table
 *  @param {string[]} headers
 *  @param {{key: string, cells: any[]}[]} rows */
export function fillTable(table, headers, rows) {
    if (table.heads !== headers.join("|")) {
        table.heads = headers.join("|");
        table.replaceChildren(
            el(
                "thead",
                {},
                el(
                    "tr",
                    {},
                    headers.map((header) =>
                        el(
                            "th",
                            {className: header[0] === ">" ? "num" : "", scope: "col"},
                            header.replace(/^>/, "") || el("span", {className: "hidden"}, "Action"),
                        ),
                    ),
                ),
            ),
            el("tbody"),
        );
    }
    const body = table.tBodies[0],
        old_rows = new Map([...body.rows].map((row) => [row.dataset.key, row]));
    rows.forEach(({key, cells}, i) => {
        const row = old_rows.get(key) ?? el("tr");
        old_rows.delete(key);
        row.dataset.key = key;
        cells.forEach((cell, n) =>
            setCell(row.cells[n] ?? row.appendChild(el("td", {className: headers[n][0] === ">" ? "num" : ""})), cell),
        );
        if (body.rows[i] !== row) body.insertBefore(row, body.rows[i] ?? null);
    });
    for (const row of old_rows.values()) row.remove();
}

/** Updates one table cell; see fillTable(). @param {any} cell @param {any} value */
function setCell(cell, value) {
    const {text, go, expand, title, disabled, span, tone, share} =
        typeof value === "object" ? value : /** @type {any} */ ({text: value});
    const tag = go ? "BUTTON" : expand ? "A" : undefined;
    if (cell.firstElementChild?.tagName !== tag)
        cell.replaceChildren(
            go ? el("button", {type: "button"}) : expand ? el("a", {href: "#", ariaHasPopup: "dialog"}) : "",
        );
    cell.classList.toggle("value", Boolean(expand));
    cell.classList.toggle("detail", Boolean(span));
    cell.dataset.tone = tone ?? "";
    setShare(cell, share);
    cell.colSpan = span ?? 1;
    const target = cell.firstElementChild ?? cell;
    if (target.textContent !== String(text)) target.textContent = text;
    if (go) {
        target.onclick = go;
        target.disabled = Boolean(disabled);
    }
    if (expand) {
        target.onclick = (/** @type {Event} */ event) => {
            event.preventDefault();
            expand();
        };
        target.ariaLabel = String(text).trim() ? null : "Blank value";
    }
    if ((cell.title || "") !== (title ?? "")) cell.title = title ?? "";
}
