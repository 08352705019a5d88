// SPDX-License-Identifier: Apache-2.0
/** Shows the differences between two points in time in the panel: by region, element, id, key or byte range. */
import {describeArray} from "./array.js";
import {comparisonParams, grid, fetchJson, setProblem} from "./grid.js";
import {valueCell} from "./rows.js";
import {
    baseName,
    bytes,
    el,
    momentTime,
    exact,
    fillTable,
    hex,
    errorText,
    setText,
    formatId,
    formatSeconds,
    escapeText,
} from "./text.js";

const UNUSUAL_SHARE = 0.2,
    UNUSUAL_TIMES = 4,
    UNUSUAL_PAGES = 8,
    DOWNLOAD_ROWS = 1000000; // DETAILS_ROWS_MAX in details.h

/** @typedef {import("./data.js").Navigation} Navigation */

/** The responses for the current comparison. Past data never changes, so they do not expire. */
const cached = {comparison: "", responses: new Map()};

/** Fetches a JSON document, or returns it from the cache.
 *  @param {string} path
 *  @param {Record<string, string>} values */
async function fetchCached(path, values) {
    const comparison = JSON.stringify(comparisonParams()),
        key = JSON.stringify([path, values]);
    if (cached.comparison !== comparison) Object.assign(cached, {comparison, responses: new Map()});
    const {responses} = cached;
    if (!responses.has(key)) responses.set(key, (await fetchJson(path, values, true)).items);
    return responses.get(key);
}

/** Fetches the current page of a region's differences, and updates the pager.
 *  @param {any} parts elements of the panel @param {string} path @param {string} name
 *  @param {(response: any) => boolean} [isShown] false if another view will show the region, and update the pager */
async function fetchPage(parts, path, name, isShown = () => true) {
    const getPage = () => parts.pager.query().pages ?? "0",
        page = getPage(),
        response = await fetchCached(path, {...comparisonParams(), name, page});
    if (page !== getPage()) return fetchPage(parts, path, name, isShown); // the user has turned the page meanwhile
    if (isShown(response)) parts.pager.update(response.has_more ? String(Number(page) + 1) : null);
    return response;
}

/** Returns true if the region is of the requested kind at either moment. @param {any} response */
const existsAtAll = (response) => Boolean(response.before || response.after);

/** Offers the rows that differ as a JSON list.
 *  @param {any} parts @param {string} path @param {string} name @param {number} rows their number
 *  @param {(response: any) => (string | number)[]} list returns each row as JSON */
function offerRows(parts, path, name, rows, list) {
    const {download} = parts;
    download.hidden = rows === 0 || rows > DOWNLOAD_ROWS;
    setText(download, "Download the list of rows");
    download.onclick = async () => {
        download.disabled = true;
        try {
            const {items} = await fetchJson(path, {...comparisonParams(), name, all_rows: "1"}, true),
                href = globalThis.URL.createObjectURL(new globalThis.Blob([`[\n${list(items).join(",\n")}\n]\n`]));
            el("a", {href, download: "changed-rows.json"}).click();
            globalThis.URL.revokeObjectURL(href);
        } catch (error) {
            setProblem("action", `Download: ${errorText(error)}`);
        }
        download.disabled = false;
    };
}

/** Formats `part` as a percentage of `all`. @param {number} part @param {number} all */
function percent(part, all) {
    const share = (part / Math.max(1, all)) * 100;
    return `${share > 0 && share < 0.1 ? "under 0.1" : share.toFixed(share > 0 && share < 10 ? 1 : 0)} %`;
}

/** Returns true if the region changed much more than in the baseline interval, or was created or dropped.
 *  @param {any} region */
const isUnusual = ({state, pages, all_pages, usual_pages}) =>
    state !== "there" ||
    (usual_pages >= 0 &&
        ((pages - usual_pages) / all_pages > UNUSUAL_SHARE ||
            (pages >= UNUSUAL_PAGES && pages > UNUSUAL_TIMES * usual_pages)));

/** Runs `fill`, and says that it does until it has shown a result or has failed.
 *  @param {any} parts elements of the panel @param {() => Promise<void>} fill */
export async function whileComparing(parts, fill) {
    if (!parts.has_run) setText(parts.found, "comparing …");
    parts.has_run = true;
    await fill().catch((error) => {
        setText(parts.found, "");
        throw error;
    });
}

/** Adds up the parts of each split dictionary. @param {any[]} regions */
function mergeParts(regions) {
    const merged = new Map();
    for (const part of regions) {
        const name = baseName(part.name),
            {bytes: size = 0, pages = 0, all_pages = 0, usual_pages = -1, state = "there"} = merged.get(name) ?? {};
        merged.set(name, {
            name,
            state: part.name === name ? part.state : state,
            bytes: size + part.bytes,
            pages: pages + part.pages,
            all_pages: all_pages + part.all_pages,
            usual_pages: part.usual_pages < 0 ? usual_pages : Math.max(0, usual_pages) + part.usual_pages,
        });
    }
    return [...merged.values()];
}

/** Lists the changed regions, unusual ones first.
 *  @param {any} parts elements of the panel
 *  @param {(name: string) => void} open */
export async function fillChanges(parts, open) {
    const {base, moment, usual} = grid;
    if (!base || !moment) return;
    const {regions, unnamed_bytes, has_usual} = await fetchCached("changes", {
        ...comparisonParams(),
        ...(usual ? {usual: usual.file} : {}),
    });
    const excess = (/** @type {any} */ region) => region.pages - Math.max(0, region.usual_pages);
    const sorted = mergeParts(regions).sort(
        (/** @type {any} */ a, /** @type {any} */ b) =>
            Number(isUnusual(b)) - Number(isUnusual(a)) || excess(b) - excess(a) || b.bytes - a.bytes,
    );
    setText(parts.found, `${momentTime(base)} → ${momentTime(moment)}`);
    fillTable(
        parts.regions,
        ["Region", ">Bytes", ">Share", ">Before"],
        sorted.map((/** @type {any} */ region) => ({
            key: region.name,
            cells: [
                {
                    text: escapeText(region.name),
                    go: () => {
                        open(region.name);
                    },
                },
                bytes(region.bytes),
                `${isUnusual(region) ? "▲ " : ""}${region.state === "there" ? percent(region.pages, region.all_pages) : region.state}`,
                region.usual_pages < 0 ? "–" : percent(region.usual_pages, region.all_pages),
            ],
        })),
    );
    const before =
        has_usual && usual
            ? `Before: the same in the ${formatSeconds((base.ms - usual.ms) / 1000)} before A. ▲ is unusual, and comes first.`
            : "There is no earlier moment to tell what is usual.";
    setText(
        parts.remark,
        `${sorted.length ? "" : "No region differs. "}${unnamed_bytes ? `${bytes(unnamed_bytes)} differ outside of regions. ` : ""}` +
            `Share: pages of 4 KiB that differ. ${before}`,
    );
}

/** Formats bytes as a quoted string if they are printable, else in hexadecimal.
 *  @param {string} digits the first bytes, in hexadecimal; empty if all bytes are zero
 *  @param {number} length total number of bytes */
function bytesText(digits, length) {
    const values = digits.match(/../g)?.map((two) => parseInt(two, 16)) ?? [],
        end = values.findLastIndex((value) => value !== 0) + 1;
    if (!digits) return length > 1 ? "zeros" : "0";
    const is_text = end > 2 && values.slice(0, end).every((value) => value >= 32 && value < 127),
        more = length > values.length ? "…" : "";
    return is_text
        ? `"${String.fromCharCode(...values.slice(0, end))}"${more}`
        : `${digits.replace(/..(?=.)/g, "$& ")}${more}`;
}

/** Lists the changed byte ranges of a region.
 *  @param {any} parts
 *  @param {string} name
 *  @param {(address: number) => void} show */
async function fillRanges(parts, name, show) {
    const {places} = await fetchPage(parts, "places", name);
    setText(
        parts.found,
        `${places.length} place${places.length === 1 ? "" : "s"}${parts.pager.node.hidden ? "" : " on this page"}`,
    );
    fillTable(
        parts.entries,
        ["Address", "Before", "After"],
        places.map((/** @type {any} */ place) => ({
            key: place.address_str,
            cells: [
                {
                    text: hex(Number(place.address_str), grid.digits),
                    go: () => {
                        show(Number(place.address_str));
                    },
                },
                {text: bytesText(place.before, place.length), title: place.before},
                {text: bytesText(place.after, place.length), title: place.after},
            ],
        })),
    );
}

/** Says how many entries or rows are in each state. @param {any} counts */
const describeCounts = (counts) =>
    `${["changed", "new", "gone"].map((what) => `${exact(counts[what])} ${what}`).join(", ")}; ${exact(counts.same)} the same`;

/** Lists the changed entries of a dictionary. @param {any} parts @param {string} name */
async function fillKeys(parts, name) {
    const {from, to} = comparisonParams(),
        {entries, ...counts} = await fetchPage(parts, "keys", name);
    setText(parts.found, describeCounts(counts));
    const value = (/** @type {any} */ entry, /** @type {string} */ side, /** @type {string} */ at) => {
        const {id, key, before_type, after_type} = entry,
            type = before_type && after_type && before_type !== after_type ? `${entry[`${side}_type`]}: ` : "";
        return entry[side] === null
            ? "–"
            : valueCell(type + entry[side], escapeText(key), {kind: "dict", name, id, at});
    };
    fillTable(
        parts.entries,
        ["Key", "Before", "After"],
        entries.map((/** @type {any} */ entry) => ({
            key: entry.id,
            cells: [
                {text: escapeText(entry.key), title: escapeText(entry.key)},
                value(entry, "before", from),
                value(entry, "after", to),
            ],
        })),
    );
}

/** Names the rows that differ, such as "3, 10–19". @param {number[][]} ranges the first ones @param {number} rows */
function describeRows(ranges, rows) {
    const more = rows - ranges.reduce((sum, [first, last]) => sum + last - first + 1, 0);
    const list = ranges.map(([first, last]) => (first === last ? first : `${first}–${last}`)).join(", ");
    return `In ${exact(rows)} ${rows === 1 ? "row" : "rows"}: ${list}${more ? `, and ${exact(more)} more` : ""}.`;
}

/** Returns the index and field of an array's changed value. @param {any} value */
const nameValue = ({index, field}) => `[${index}] ${field}`.trim();

/** Says how many values are no longer finite, since the listed changes may not include them. @param {any} changes */
const describeNotFinite = ({not_finite, first_not_finite: first}) =>
    first
        ? ` ▲ No longer finite: ${exact(not_finite)}, first ${escapeText(`${first.after} at ${nameValue(first)}`)}.`
        : "";

/** Returns the cells of a changed value. Each version leads to its row at that moment.
 *  @param {string} label @param {string} index @param {any} value @param {Navigation} navigation */
function valueCells(label, index, {before, after}, navigation) {
    const cell = (/** @type {string | null} */ text, /** @type {any} */ moment) =>
        text === null ? "–" : text && {text: escapeText(text, Infinity), go: () => navigation.openAt(moment, {index})};
    return [escapeText(label, Infinity), cell(before, grid.base), cell(after, grid.moment)];
}

/** Fills the table of changed values. @param {any} parts @param {any[][]} rows each with an index and two values */
function fillValues(parts, rows) {
    fillTable(
        parts.entries,
        rows.length ? ["Index", ">Before", ">After"] : [],
        rows.map((cells, i) => ({key: `${i} ${cells.length}`, cells})),
    );
}

/** Lists the changed elements of an array. Returns false if the region is no array at either moment.
 *  @param {any} parts @param {string} name @param {Navigation} navigation */
async function fillElements(parts, name, navigation) {
    const {before, after, comparable, elements, changed, changed_rows, ranges, values, ...rest} = await fetchPage(
        parts,
        "array-changes",
        name,
        existsAtAll,
    );
    if (!before && !after) return false;
    const [was, is] = [before, after].map((array) =>
        array ? describeArray(escapeText(array.type), array.shape) : "no such array",
    );
    const shapes = was === is && comparable ? "" : `Before: ${was}. After: ${is}. `;
    if (!comparable) {
        setText(parts.found, before && after ? "another type or shape" : before ? "dropped" : "created");
        setText(parts.about, shapes);
        return true;
    }
    setText(parts.found, `${exact(changed)} of ${exact(elements)} elements ${changed === 1 ? "differs" : "differ"}`);
    setText(
        parts.about,
        `${shapes && `${shapes}Only the rows of both are compared. `}${changed ? describeRows(ranges, changed_rows) : ""}${describeNotFinite(rest)}`,
    );
    offerRows(parts, "array-changes", name, changed_rows, (all) =>
        all.ranges.flatMap((/** @type {number[]} */ [first, last]) =>
            Array.from({length: last - first + 1}, (_, i) => first + i),
        ),
    );
    fillValues(
        parts,
        values.map((/** @type {any} */ value) => {
            const index = [value.index, value.field && value.column].filter((part) => part !== "").join(", ");
            return valueCells(nameValue(value), index, value, navigation);
        }),
    );
    return true;
}

/** Lists the changed weights of a table. Returns false if the region is no table at either moment.
 *  @param {any} parts @param {string} name @param {Navigation} navigation */
async function fillWeights(parts, name, navigation) {
    const {before, after, comparable, rows, ...counts} = await fetchPage(parts, "table-changes", name, existsAtAll);
    if (!before && !after) return false;
    const [was, is] = [before, after].map((one) =>
            one ? `${describeArray(one.type, one.shape)}, with ids of ${one.ids}` : "no such table",
        ),
        shapes = comparable && before && after ? "" : `Before: ${was}. After: ${is}. `,
        {ids} = after ?? before;
    setText(parts.found, !after ? "dropped" : !before ? "created" : comparable ? "" : "another width or type of ids");
    setText(parts.about, `${shapes}${comparable ? `Rows: ${describeCounts(counts)}.` : ""}`);
    if (!comparable) return true;
    setText(parts.remark, "The optimizer's state is not compared.");
    offerRows(parts, "table-changes", name, counts.changed + counts.new + counts.gone, (all) =>
        all.ids.map((/** @type {string} */ id) => formatId(id, ids)),
    );
    fillValues(
        parts,
        rows.flatMap((/** @type {any} */ {id, count, values}) => [
            ...values.map((/** @type {any} */ value) => {
                const index = `${formatId(id, ids)}, ${value.column}`;
                return valueCells(`[${index}]`, index, value, navigation);
            }),
            ...(count > values.length
                ? [[{text: `and ${exact(count - values.length)} more in this row`, span: 3, tone: "muted"}]]
                : []),
        ]),
    );
    return true;
}

/** Shows the differences in one region: by element for an array or table, by key for a dictionary, and else by byte
 *  range.
 *  @param {any} parts
 *  @param {string} name
 *  @param {string | null} dictionary its name
 *  @param {Navigation} navigation */
export async function fillRegion(parts, name, dictionary, navigation) {
    const show = navigation.showByte;
    if (dictionary === null) {
        if (!(await fillElements(parts, name, navigation))) await fillRanges(parts, name, show);
        return;
    }
    try {
        if (!(await fillWeights(parts, name, navigation))) await fillKeys(parts, dictionary);
    } catch (error) {
        // the dictionary may be damaged at one of the two times
        await fillRanges(parts, name, show);
        setText(
            parts.remark,
            `These are the bytes of its first part, because the keys cannot be compared: ${errorText(error)}`,
        );
    }
}

/** Returns the buffers to show for the 16-byte row at `at`: the earlier and the later one if the row differs, else only
 *  the later.
 *  @param {{bytes: Uint8Array, other?: Uint8Array}} page
 *  @param {number} at */
export function rowVersions(page, at) {
    const {bytes: now, other} = page;
    return other?.subarray(at, at + 16).some((value, i) => value !== now[at + i]) ? [other, now] : [now];
}
