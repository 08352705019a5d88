// SPDX-License-Identifier: Apache-2.0
/** Polls the colours and bytes of the visible memory, and caches them so that panning and zooming can draw at once. */
import {comparisonParams, fetchBinary, grid, momentParams, regionAt, repeat} from "./grid.js";
import {PAGE} from "./text.js";

const TILE = 256,
    MAX_TILES = 2000,
    MAX_PAGES = 600,
    LIT_MS = 1500;
const PAGE_UNKNOWN = 0,
    PAGE_READ = 1; // any other status means that only the bytes inside regions were read

/** Collapses sorted numbers into ranges, such as ["0-3", "7"]. @param {number[]} sorted */
function toRanges(sorted) {
    const found = [];
    for (let i = 0, first = 0; i < sorted.length; i++) {
        if (i + 1 < sorted.length && sorted[i + 1] === sorted[i] + 1) continue;
        found.push(first === i ? `${sorted[i]}` : `${sorted[first]}-${sorted[i]}`);
        first = i + 1;
    }
    return found;
}

/** Evicts the oldest entries until the cache has at most `limit`. @param {Map<any, any>} cache @param {number} limit */
function evictOldest(cache, limit) {
    for (const key of cache.keys()) {
        if (cache.size <= limit) return;
        cache.delete(key);
    }
}

export const memory = {
    /** The 256 shades of each tile, keyed by tileKey() and "NODE:NUMBER". @type {Map<string, Uint8Array>} */
    tiles: new Map(),
    /** Page contents by page number. In a comparison, `other` has the bytes of the earlier moment.
     *  @type {Map<number, {bytes: Uint8Array, lit: Float64Array, known: boolean, is_partial: boolean, other?:
     *  Uint8Array}>} */
    pages: new Map(),
    /** The tiles and pages to fetch. Set by the map. */
    /** @type {{by: string, cell: number, tiles: Map<number, number[]>, pages: number[]}} `tiles` has the tile numbers of
     *  each node */
    requested: {by: "time", cell: PAGE, tiles: new Map(), pages: []},
    /** @type {() => void} called when new data has arrived */
    changed: () => {},
    /** @type {number | null} the page that the Map tab shows, which need not be in view */
    selected_page: null,
    lit_until: 0,
    /** False while a tab covers the map, which then needs no data. */
    is_visible: false,
};

/** Returns the colouring mode. Views of the past highlight later writes. Comparisons highlight the differences. */
export const colouredBy = () =>
    grid.base ? "between" : grid.moment ? (grid.moment.round ? "changed" : "time") : memory.requested.by;

/** Returns the query parameters that select the colouring. @returns {Record<string, string>} */
function colouring() {
    const {moment} = grid,
        by = colouredBy();
    if (by === "between") return comparisonParams();
    if (by === "changed") return {by, since: String(moment?.round ?? grid.newest_round)};
    return moment ? {by, after: String(Math.max(0, Math.floor(moment.ms / 1000)))} : {by};
}
/** Returns the prefix of cache keys for the current colouring and cell size. */
export const tileKey = () => `${Object.values(colouring()).join()}/${memory.requested.cell}`;

async function fetchTiles() {
    const {cell, tiles} = memory.requested,
        key = tileKey(),
        names = [],
        runs = [];
    for (const [node, numbers] of [...tiles].sort((a, b) => a[0] - b[0])) {
        const sorted = numbers.toSorted((a, b) => a - b);
        names.push(...sorted.map((number) => `${key}/${node}:${number}`));
        runs.push(...toRanges(sorted).map((range) => `${node}:${range}`));
    }
    if (!names.length) return;
    if (grid.base && names.every((name) => memory.tiles.has(name))) return; // past data never changes
    const shades = await fetchBinary("map", {cell: String(cell), tiles: runs.join(","), ...colouring()});
    names.forEach((name, i) => {
        memory.tiles.delete(name);
        memory.tiles.set(name, shades.subarray(i * TILE, (i + 1) * TILE));
    });
    evictOldest(memory.tiles, MAX_TILES);
    memory.changed();
}

/** Stores a fetched page in the cache. @param {number} number @param {Uint8Array} bytes @param {number} status */
function storePage(number, bytes, status) {
    const known = status !== PAGE_UNKNOWN;
    const before = memory.pages.get(number),
        until = performance.now() + LIT_MS,
        lit = before ? before.lit : new Float64Array(PAGE);
    if (before?.known && known) {
        for (let i = 0; i < PAGE; i++) {
            if (before.bytes[i] !== bytes[i]) lit[i] = memory.lit_until = until;
        }
    }
    memory.pages.delete(number);
    memory.pages.set(number, {bytes, lit, known, is_partial: status !== PAGE_READ});
}

/** Returns true if a byte of a cached page could be read.
 *  @param {{known: boolean, is_partial: boolean}} page
 *  @param {number} address */
export const isByteKnown = (page, address) => page.known && (!page.is_partial || regionAt(address) >= 0);

/** Highlights the bytes of a past page that differ from `other`, which is the live page or that of the earlier moment.
 *  @param {number} number
 *  @param {Uint8Array} other */
function highlightDifferences(number, other) {
    const page = memory.pages.get(number);
    if (!page) return;
    page.other = grid.base ? other : undefined;
    for (let i = 0; i < PAGE; i++) page.lit[i] = page.bytes[i] === other[i] ? 0 : Infinity;
}

async function fetchPages() {
    const pages = [...new Set([...memory.requested.pages, memory.selected_page ?? []].flat())].sort((a, b) => a - b);
    if (!pages.length) return;
    const {moment, base} = grid,
        values = {pages: toRanges(pages).join(",")};
    if (base && pages.every((page) => memory.pages.get(page)?.other)) return;
    const [found, other] = await Promise.all([
        fetchBinary("bytes", {...values, ...momentParams()}),
        moment ? fetchBinary("bytes", base ? {...values, at: base.file} : values) : null,
    ]);
    if (moment !== grid.moment || base !== grid.base) return;
    pages.forEach((number, i) => {
        const from = i * (PAGE + 1) + 1,
            end = from + PAGE;
        storePage(number, found.subarray(from, end), found[from - 1]);
        if (other && other[from - 1] === PAGE_READ) highlightDifferences(number, other.subarray(from, end));
    });
    evictOldest(memory.pages, MAX_PAGES);
    memory.changed();
}

/** @type {(() => void) | null} shortens the current pause between polls */
let wake = null;
/** Schedules an early poll because the view has changed. */
export const pollSoon = () => {
    wake?.();
};

/** Starts polling for the visible memory. */
export function pollMemory() {
    repeat("memory", async () => {
        const {moment} = grid;
        if (memory.is_visible && !grid.is_moment_missing)
            await Promise.all([fetchTiles(), fetchPages()]).catch((error) => {
                if (moment === grid.moment && !grid.is_moment_missing) throw error;
            });
        const ms = memory.requested.pages.length ? (memory.requested.pages.length > 16 ? 500 : 250) : 1000;
        await new Promise((done) => {
            const timer = setTimeout(done, ms);
            wake = () => {
                clearTimeout(timer);
                setTimeout(done, 60);
                wake = null;
            };
        });
        return 0;
    });
}
