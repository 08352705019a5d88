// SPDX-License-Identifier: Apache-2.0
/** The search field of the header. It accepts the names, addresses and times that the commands accept. */
import {fetchJson, grid, learnName, loadRegions, setProblem} from "./grid.js";
import {showRange} from "./map.js";
import {navigation, shown} from "./panel.js";
import {$, HASHED_NAMES, bytes, createFilter, el, errorText, escapeText, hex} from "./text.js";
import {goTo} from "./time.js";

const SUGGESTIONS = 50;
const QUOTED_ID = /^(["']).*\1\s*(,[^"']*)?$/s; // optionally followed by columns

/** Returns the regions that only the earlier moment of a comparison has. */
function listDropped() {
    const present = new Set(grid.regions.map(({name}) => name));
    return (grid.base_names ?? []).filter((name) => !present.has(name)).map((name) => ({name}));
}

/** Offers the first names that contain the search text. */
export function suggestNames() {
    const matches = createFilter($("search").value),
        names = [...grid.regions, ...listDropped()]
            .filter(matches)
            .slice(0, SUGGESTIONS)
            .map((region) => region.name),
        places = $("places");
    // update the options only if they changed, since that closes an open list
    if (places.drawn !== names.join()) places.replaceChildren(...names.map((value) => el("option", {value})));
    places.drawn = names.join();
}

/** @param {string} name */
const findRegion = (name) => grid.regions.find((region) => region.name === name);

/** @param {string} text @returns {Promise<{value?: number, problem?: string}>} */
const parseBytes = async (text) => (await fetchJson("parse-bytes", {text}, true)).items;

/** Shows a byte on the map. Throws if the grid does not have it. @param {number} address */
export function goToAddress(address) {
    if (address >= grid.total)
        throw new Error(`There is no such address: the last is ${hex(grid.total - 1, grid.digits)}`);
    navigation.showByte(address);
}

/** @param {import("./grid.js").Region} region @param {string} [index] of an array's element or a table's row */
function goToRegion(region, index) {
    showRange(region.at, region.end);
    if (shown.tab === "bytes" && index === undefined) {
        navigation.showOnMap(region.at, region.end);
        return;
    }
    navigation.select(region.name, {index: index ?? ""});
}

/** Returns the index for what was typed between a table's brackets. A text id without quotes is taken literally, since
 *  spaces, commas and colons are common in ids.
 *  @param {string} name @param {string} text */
async function toTableIndex(name, text) {
    const {items} = await fetchJson("table-options", {name, table: "1"});
    return items.ids === "str" && text && !QUOTED_ID.test(text) ? JSON.stringify(text) : text;
}

/** Goes to NAME[INDEX]. Both parts may contain brackets. Returns false if no such array or table exists.
 *  @param {string} text */
async function goToElement(text) {
    if (!text.endsWith("]")) return false;
    for (const {index: at} of text.matchAll(/\[/g)) {
        const name = text.slice(0, at),
            index = text.slice(at + 1, -1);
        await learnName(name);
        const region = [name, `dict/${name}`]
            .map(findRegion)
            .find((one) => one?.type || one?.structure?.kind === "table");
        if (!region) continue;
        goToRegion(region, region.type ? index : await toTableIndex(region.name, index));
        return true;
    }
    return false;
}

/** Goes to NAME+OFFSET. Returns false if no such region exists. @param {string} text */
async function goToOffset(text) {
    const [, name, offset] = /^(.+?) *\+ *([^+]+)$/s.exec(text) ?? [];
    await learnName(name ?? "");
    const region = findRegion(name);
    if (!region) return false;
    const {value, problem} = await parseBytes(offset);
    if (value === undefined) throw new Error(problem);
    if (value >= region.bytes) throw new Error(`This offset is beyond ${name}, which has ${bytes(region.bytes)}`);
    goToAddress(region.at + value);
    return true;
}

/** Goes to a region, an address or a time. Throws if the text is none of them. @param {string} text */
async function find(text) {
    if (!grid.regions_ms && !grid.regions_problem && !/^[@\d]/.test(text)) await loadRegions();
    await learnName(text);
    const named = findRegion(text);
    if (named) return goToRegion(named);
    if (grid.base_names?.includes(text)) return navigation.select(text);
    if (text.startsWith("@")) return goTo(text);
    if ((await goToElement(text)) || (await goToOffset(text))) return undefined;
    const {value, problem} = /^\d/.test(text) ? await parseBytes(text) : {value: undefined, problem: ""};
    if (value !== undefined) return goToAddress(value);
    if (/^0x/i.test(text)) throw new Error(problem);
    const similar = grid.regions.find(createFilter(text));
    if (similar) return goToRegion(similar);
    const dropped = listDropped().find(createFilter(text));
    if (dropped) return navigation.select(dropped.name);
    const has_hashes = grid.regions.some((region) => region.is_hashed),
        missing = `There is no ${has_hashes ? "listed name" : "region"} with ${escapeText(text, 300)}`;
    const reason = grid.regions_ms
        ? `${missing}${grid.quota ? " that you may see" : ""}, and no such address or time.${has_hashes ? ` ${HASHED_NAMES}` : ""}`
        : grid.regions_problem || `${missing} so far: the list is still being loaded.`;
    return goTo(text).catch(() => {
        throw new Error(reason);
    });
}

/** @param {Promise<void>} started resolves once the page can show a result */
export function initSearch(started) {
    $("search").oninput = suggestNames;
    $("find").onsubmit = (/** @type {Event} */ event) => {
        const text = $("search").value.trim();
        event.preventDefault();
        setProblem("action", "");
        if (text) started.then(() => find(text)).catch((error) => setProblem("action", errorText(error)));
    };
}
