// SPDX-License-Identifier: Apache-2.0
/** Shows the differences between two points in time in the panel: by region, by dictionary key, and by byte range. */
import {comparisonParams, grid, fetchJson} from "./grid.js";
import {valueCell} from "./rows.js";
import {bytes, clock, count, fillTable, hex, errorText, setText, formatSeconds, escapeText} from "./text.js";

const UNUSUAL_SHARE = 0.2,
    UNUSUAL_TIMES = 4,
    UNUSUAL_PAGES = 8;

/** Cache of the last response. Past data never changes, so it does not expire. */
const cached = {key: "", response: /** @type {any} */ (null)};

/** Fetches a JSON document, or returns it from the cache.
 *  @param {string} path
 *  @param {Record<string, string>} values */
async function fetchCached(path, values) {
    const key = JSON.stringify([path, values]);
    if (cached.key !== key) Object.assign(cached, {response: (await fetchJson(path, values, true)).items, key});
    return cached.response;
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

/** Lists the changed regions, unusual ones first.
 *  @param {any} parts elements of the panel
 *  @param {(region: any) => void} open */
export async function fillChanges(parts, open) {
    const {base, moment, usual} = grid;
    if (!base || !moment) return;
    if (!parts.regions.tHead) setText(parts.found, "comparing …");
    const {regions, unnamed_bytes, has_usual} = await fetchCached("changes", {
        ...comparisonParams(),
        ...(usual ? {usual: usual.file} : {}),
    });
    const excess = (/** @type {any} */ region) => region.pages - Math.max(0, region.usual_pages);
    const sorted = regions.toSorted(
        (/** @type {any} */ a, /** @type {any} */ b) =>
            Number(isUnusual(b)) - Number(isUnusual(a)) || excess(b) - excess(a) || b.bytes - a.bytes,
    );
    setText(parts.found, `${clock(base.ms)} → ${clock(moment.ms)}`);
    fillTable(
        parts.regions,
        ["Region", ">Bytes", ">Share", ">Before"],
        sorted.map((/** @type {any} */ region) => ({
            key: region.name,
            cells: [
                {
                    text: escapeText(region.name),
                    go: () => {
                        open(region);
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
 *  @param {string} digits the first bytes, in hexadecimal
 *  @param {number} length total number of bytes */
function bytesText(digits, length) {
    const values = digits.match(/../g)?.map((two) => parseInt(two, 16)) ?? [],
        end = values.findLastIndex((value) => value !== 0) + 1;
    if (end === 0) return length > 1 ? "zeros" : "0";
    const is_text = end > 2 && values.slice(0, end).every((value) => value >= 32 && value < 127),
        more = length > values.length ? "…" : "";
    return is_text
        ? `"${String.fromCharCode(...values.slice(0, end))}"${more}`
        : `${digits.replace(/..(?=.)/g, "$& ")}${more}`;
}

/** Lists the changed byte ranges of a region.
 *  @param {any} parts
 *  @param {any} region
 *  @param {(address: number) => void} show */
async function fillRanges(parts, region, show) {
    const {places, is_cut} = await fetchCached("places", {
        ...comparisonParams(),
        address: String(region.at),
        length: String(region.bytes),
    });
    setText(
        parts.found,
        is_cut ? `the first ${places.length} places` : `${places.length} place${places.length === 1 ? "" : "s"}`,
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

/** Lists the changed entries of a dictionary. @param {any} parts @param {string} name */
async function fillKeys(parts, name) {
    const {from, to} = comparisonParams(),
        {entries, same, ...counts} = await fetchCached("keys", {from, to, name});
    const all = counts.changed + counts.new + counts.gone;
    setText(
        parts.found,
        `${Object.entries(counts)
            .map(([what, n]) => `${count(Number(n))} ${what}`)
            .join(", ")}; ${count(same)} the same`,
    );
    setText(parts.remark, all > entries.length ? `These are the first ${entries.length}.` : "");
    const value = (/** @type {any} */ {id, key}, /** @type {string | null} */ text, /** @type {string} */ at) =>
        text === null ? "–" : valueCell(text, escapeText(key), {kind: "dict", name, id, at});
    fillTable(
        parts.entries,
        ["Key", "Before", "After"],
        entries.map((/** @type {any} */ entry) => ({
            key: entry.id,
            cells: [
                {text: escapeText(entry.key), title: escapeText(entry.key)},
                value(entry, entry.before, from),
                value(entry, entry.after, to),
            ],
        })),
    );
}

/** Shows the differences in one region: by key if it is a dictionary at both moments, else by byte range.
 *  @param {any} parts
 *  @param {any} region
 *  @param {string | null} dictionary its name
 *  @param {(address: number) => void} show */
export async function fillRegion(parts, region, dictionary, show) {
    if (!parts.entries.tHead) setText(parts.found, "comparing …");
    if (dictionary === null) {
        await fillRanges(parts, region, show);
        return;
    }
    try {
        await fillKeys(parts, dictionary);
    } catch (error) {
        // the dictionary may not have existed at one of the two times
        await fillRanges(parts, region, show);
        setText(parts.remark, `These are bytes, because the keys cannot be compared: ${errorText(error)}`);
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
