// SPDX-License-Identifier: Apache-2.0
/** The search field of the header. It accepts the names, addresses and times that the commands accept. */
import {fetchJson, grid, learnName, setProblem} from "./grid.js";
import {showRange} from "./map.js";
import {navigation, shown} from "./panel.js";
import {$, HASHED_NAMES, bytes, createFilter, el, errorText, escapeText, hex} from "./text.js";
import {goTo} from "./time.js";

const SUGGESTIONS = 50;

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

/** Goes to NAME[INDEX] or NAME+OFFSET. Returns false if the text is neither. @param {string} text */
async function goIntoRegion(text) {
    const [, array_name, index] = /^(.+?)\[(["'].*|[^[]*)\]$/s.exec(text) ?? [],
        [, name, offset] = /^(.+?) *\+ *([^+]+)$/s.exec(text) ?? [];
    await learnName(array_name ?? name ?? "");
    const array = findRegion(array_name) ?? (array_name ? findRegion(`dict/${array_name}`) : undefined),
        region = findRegion(name);
    if (array?.type || array?.structure?.kind === "table") {
        goToRegion(array, index);
        return true;
    }
    if (!region) return false;
    const {value, problem} = await parseBytes(offset);
    if (value === undefined) throw new Error(problem);
    if (value >= region.bytes) throw new Error(`This offset is beyond ${name}, which has ${bytes(region.bytes)}`);
    goToAddress(region.at + value);
    return true;
}

/** Goes to a region, an address or a time. Throws if the text is none of them. @param {string} text */
async function find(text) {
    await learnName(text);
    const named = findRegion(text);
    if (named) return goToRegion(named);
    if (grid.base_names?.includes(text)) return navigation.select(text);
    if (text.startsWith("@")) return goTo(text);
    if (await goIntoRegion(text)) return undefined;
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

export function initSearch() {
    $("search").oninput = suggestNames;
    $("find").onsubmit = (/** @type {Event} */ event) => {
        const text = $("search").value.trim();
        event.preventDefault();
        setProblem("action", "");
        if (text) find(text).catch((error) => setProblem("action", errorText(error)));
    };
}
