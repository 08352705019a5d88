// SPDX-License-Identifier: Apache-2.0
/** The shared state of the page, and the API client that updates it. Polling pauses while the browser tab is hidden. */
import {dateTime, errorText} from "./text.js";

const MAX_SAMPLES = 300,
    LIVE_MS = 10000,
    RETRY_MS = 2000;
const HASHED_NAME_BYTES = 39; // shorter names are never hashed
const STALE_MOMENT_MS = 3000; // warn if a moment's data is this much older than the requested time
const tokenKey = () => `token ${location.pathname}`; // a proxy may offer several grids under different paths

/** Moves the token from the URL to session storage, so that it survives a reload. Returns false if the URL has no
 *  token. */
function storeToken() {
    const here = new URLSearchParams(location.hash.slice(1)),
        token = here.get("token");
    if (token) {
        sessionStorage.setItem(tokenKey(), token);
        here.delete("token");
        history.replaceState(null, "", `#${here}`);
    }
    return Boolean(token);
}

/** Stores the URL's token, and reloads the page if a new one is pasted: browsers do not reload when only the fragment
 *  changes. */
export function initToken() {
    storeToken();
    globalThis.addEventListener("hashchange", (event) => {
        if (!storeToken()) return;
        // keep the view, which may come from a shared link
        if (location.hash.length < 2) history.replaceState(null, "", new globalThis.URL(event.oldURL).hash || "#");
        location.reload();
    });
}

/** Sends a request to `mcomp web`. The path is relative, for proxies.
 *  @param {string} path
 *  @param {Record<string, string>} [values]
 *  @param {string} [method] */
async function request(path, values = {}, method = "GET") {
    const query = new URLSearchParams(values).toString();
    const headers = {"X-Mcomp-Token": sessionStorage.getItem(tokenKey()) ?? "", "X-Mcomp-Host": location.host};
    const response = await fetch(`api/${path}${query ? `?${query}` : ""}`, {method, headers, cache: "no-store"}).catch(
        () => null,
    );
    if (response?.ok) return response;
    const error = (await response?.json().catch(() => null))?.error; // a proxy's own errors are not JSON
    if (error) throw new Error(error.text ?? error);
    throw new Error(
        `mcomp web does not answer${response ? ` (the proxy reports status ${response.status})` : ""}. ${
            method === "POST" ? "The change may still have been made, or be in progress." : "Does it still run?"
        }`,
    );
}

/** Fetches a JSON document for the shown moment, or for the live grid if `always_now` is set. `warning` is nonempty if
 *  it is incomplete.
 *  @param {string} path
 *  @param {Record<string, string>} [values]
 *  @param {boolean} [always_now]
 *  @returns {Promise<{items: any, warning: string}>} */
export async function fetchJson(path, values = {}, always_now = false) {
    const response = await request(path, always_now ? values : {...values, ...momentParams()});
    return {items: await response.json(), warning: JSON.parse(response.headers.get("X-Mcomp-Warning") ?? '""')};
}

/** Sends a POST request that modifies the grid, and returns the response.
 *  @param {string} path
 *  @param {Record<string, string>} [values] */
export const post = (path, values) => request(path, values, "POST");

/** Fetches a binary response. @param {string} path @param {Record<string, string>} values */
export const fetchBinary = async (path, values) => new Uint8Array(await (await request(path, values)).arrayBuffer());

/** @typedef {{name: string, id: string, at: number, end: number, bytes: number, structure: any, type: string | null, shape: any,
 *  part_of: string | null,
 *             is_read_only?: boolean, is_hashed?: boolean}} Region */
/** A snapshot, or a point in time that the journals cover (`round` is then 0). `bytes` is the size of the snapshot
 *  file.
 *  @typedef {{file: string, round: number, ms: number, bytes?: number, labels?: string[], is_abandoned?: boolean}} Moment */

/** The page's current knowledge of the grid, and the selected moments. */
export const grid = {
    name: "",
    nodes: 0,
    node_bytes: 0,
    total: 0,
    digits: 8,
    write: false,
    version: "",
    /** @type {any} the user's patterns and quota, as `mcomp region list` reports them; null without rights by name. Other
     *  regions are then hidden. */
    quota: null,
    /** @type {Region[]} sorted by address */
    regions: [],
    /** In a comparison, the names of the regions at the earlier moment, once they are known.
     *  @type {string[] | null} */
    base_names: null,
    /** When `regions` was fetched, or 0 if the shown moment's regions are unknown. */
    regions_ms: 0,
    /** Error from the last attempt to fetch the regions, or empty. */
    regions_problem: "",
    /** @type {any[]} recent samples from `mcomp top`, one per second */
    seconds: [],
    /** @type {any} machines and health, as `mcomp machine list` reports them; null until they are known */
    view: null,
    /** @type {Map<string, string>} banner messages by source; each source clears only its own */
    problems: new Map(),
    /** @type {number} Unix time of the newest sample in ms, or 0 */
    last_sample_ms: 0,
    /** The moment shown, or null for the live grid. @type {Moment | null} */
    moment: null,
    /** True if the shown moment cannot be read. */
    is_moment_missing: false,
    /** The earlier moment of a comparison. @type {Moment | null} */
    base: null,
    /** Start of the baseline interval, which ends at `base` and shows how much usually changes. @type {Moment | null} */
    usual: null,
    /** Round number of the newest snapshot, or 0. */
    newest_round: 0,
};

let clock_offset_ms = 0,
    last_sample_at = -Infinity; // last_sample_at is on the performance.now() clock

/** Returns the time on the machine of `mcomp web`, in ms since 1970. The browser's clock may differ from the grid's. */
export const now = () => Date.now() + clock_offset_ms;

/** Returns true if the last element of `grid.seconds` describes the present. */
export const isLive = () => !grid.problems.has("seconds") && performance.now() - last_sample_at < LIVE_MS;

/** Returns the numbers of the nodes that were not serving requests in the last second. @returns {number[]} */
export const nodesDown = () =>
    (grid.seconds.at(-1)?.nodes ?? [])
        .filter((/** @type {any} */ node) => node.state !== "up")
        .map((/** @type {any} */ node) => node.node);

/** Returns the query parameters that select the shown moment. @returns {Record<string, string>} */
export const momentParams = () => (grid.moment ? {at: grid.moment.file} : {});

/** @type {Set<(what: string) => void>} called with "seconds", "nodes", "regions", "moment", "problem", or "tick" once a
 *  second */
const listeners = new Set();
/** Registers a listener for state changes. @param {(what: string) => void} listener */
export const listen = (listener) => {
    listeners.add(listener);
};
/** Calls all listeners. @param {string} what */
const notify = (what) => {
    for (const listener of listeners) listener(what);
};

/** Returns the query parameters that select the compared moments, or none. @returns {Record<string, string>} */
export const comparisonParams = () => (grid.base && grid.moment ? {from: grid.base.file, to: grid.moment.file} : {});

/** Selects the moment to show and, optionally, the one to compare it with.
 *  @param {Moment | null} moment
 *  @param {Moment | null} base
 *  @param {Moment | null} usual */
export function setMoments(moment, base, usual) {
    if (moment !== grid.moment) {
        Object.assign(grid, {regions: [], regions_ms: 0, regions_problem: "", is_moment_missing: false});
    }
    if (base !== grid.base) grid.base_names = null;
    grid.problems.delete("moment");
    grid.problems.delete("memory");
    Object.assign(grid, {moment, base, usual});
    notify("regions");
    notify("moment");
    void loadRegions();
}

/** Returns a warning if a moment's data is much older than its time. Throws if the moment cannot be read.
 *  @param {Moment} moment @param {string} subject of the warning */
async function checkMoment(moment, subject) {
    const {time_ms} = (await fetchJson("moment", {at: moment.file}, true)).items;
    return moment.ms - time_ms > STALE_MOMENT_MS
        ? `${subject} is the grid at ${dateTime(time_ms)}, the last moment before ${dateTime(moment.ms)} that the journal has.`
        : "";
}

/** Sets grid.base_names, unless they are known. A failure leaves them for the next poll. @param {Moment} base */
async function loadBaseNames(base) {
    if (grid.base_names) return;
    const response = await fetchJson("regions", {at: base.file}, true).catch(() => null);
    if (response && base === grid.base)
        grid.base_names = response.items.regions.map((/** @type {any} */ {name}) => name);
}

/** Fetches the regions of the shown moment, and checks the moments. */
export async function loadRegions() {
    const {moment, base} = grid;
    let warning = "",
        problem = "",
        is_missing = moment !== null,
        regions = null;
    try {
        warning = moment ? await checkMoment(moment, base ? "B" : "This") : "";
        is_missing = false;
        const about_base =
            base && (await checkMoment(base, "A").catch((error) => `No data for A: ${errorText(error)}`));
        warning = [about_base, warning].filter(Boolean).join(" ");
        const {items} = await fetchJson("regions", moment ? {at: moment.file} : {}, true);
        regions = items.regions;
        if (base) await loadBaseNames(base);
        if (!moment) grid.quota = items.quota ?? null;
    } catch (error) {
        problem = `${moment && is_missing ? `No data for ${dateTime(moment.ms)}` : "The regions cannot be listed"}: ${errorText(error)}`;
    }
    if (moment !== grid.moment || base !== grid.base) return;
    if (regions) {
        grid.regions_ms = now();
        grid.regions = regions.map((/** @type {any} */ region) => {
            const at = Number(region.address_str),
                size = Number(region.length_str);
            return {
                name: region.name,
                id: region.id,
                at,
                end: at + size,
                bytes: size,
                structure: region.structure,
                type: region.type_name ?? null,
                shape: region.shape,
                part_of: region.part_of ?? null,
                is_read_only: region.access === "read-only",
                is_hashed: region.is_hashed,
            };
        });
    }
    Object.assign(grid, {regions_problem: problem, is_moment_missing: is_missing});
    setProblem("moment", is_missing ? problem : warning);
    notify("regions");
}

/** The grid keeps only a hash of the long name of an array or plain region. If `name` is one, this has it listed in full
 *  from now on. A failure is left to the next listing of the regions to report.
 *  @param {string} name */
export async function learnName(name) {
    if (new globalThis.TextEncoder().encode(name).length < HASHED_NAME_BYTES) return;
    if (grid.regions.some((region) => region.name === name)) return;
    const ask = (/** @type {Moment | null} */ moment) =>
        fetchJson("long-name", {name, ...(moment && {at: moment.file})}, true).then(
            ({items}) => items.found,
            () => false,
        );
    if (!(await ask(grid.moment)) && !(grid.base && (await ask(grid.base)))) return;
    grid.base_names = null;
    await loadRegions();
}

/** Sets a source's message in the banner. @param {string} source @param {string} problem empty to clear the message */
export function setProblem(source, problem) {
    if ((grid.problems.get(source) ?? "") === problem) return;
    if (problem) grid.problems.set(source, problem);
    else grid.problems.delete(source);
    notify("problem");
}

/** Resolves after a delay. @param {number} ms */
export const sleep = (ms) =>
    new Promise((done) => {
        setTimeout(done, ms);
    });

/** Resolves when the browser tab is visible. */
export const whenVisible = () =>
    new Promise((done) => {
        if (!document.hidden) return done(undefined);
        const onChange = () => {
            if (!document.hidden) {
                document.removeEventListener("visibilitychange", onChange);
                done(undefined);
            }
        };
        document.addEventListener("visibilitychange", onChange);
    });

/** Calls work() repeatedly while the page is visible. An error stays in the banner until work() succeeds. Returns a
 *  function that cuts the current pause short.
 *  @param {string} source for setProblem()
 *  @param {() => Promise<number>} work returns the next pause in ms */
export function repeat(source, work) {
    let wake = () => {};
    void (async () => {
        for (;;) {
            await whenVisible();
            let ms = RETRY_MS;
            try {
                ms = await work();
                setProblem(source, "");
            } catch (error) {
                setProblem(source, errorText(error));
            }
            await new Promise((done) => {
                wake = () => {
                    done(undefined);
                };
                setTimeout(done, ms);
            });
        }
    })();
    return () => {
        wake();
    };
}

export async function loadGridInfo() {
    const about = await (await request("grid")).json();
    grid.name = about.grid;
    grid.nodes = about.nodes;
    grid.node_bytes = Number(about.segment_size);
    grid.total = grid.nodes * grid.node_bytes;
    grid.digits = Math.max(8, (grid.total - 1).toString(16).length);
    grid.write = about.write;
    grid.version = about.version;
}

/** Starts polling for samples and regions. */
export function pollGrid() {
    let next = 0;
    repeat("seconds", async () => {
        const update = await (await request("seconds", {from: String(next)})).json();
        clock_offset_ms = update.now_ms - Date.now();
        if (update.problem) throw new Error(update.problem);
        next = update.next;
        grid.view = update.view;
        if ((update.seconds.at(-1)?.nodes.length ?? 0) > grid.nodes) {
            await loadGridInfo();
            notify("nodes");
        }
        if (update.seconds.length) {
            grid.seconds = [...grid.seconds, ...update.seconds].slice(-MAX_SAMPLES);
            grid.last_sample_ms = update.now_ms - update.age_ms;
            last_sample_at = performance.now() - update.age_ms;
            notify("seconds");
        }
        return 50;
    });
    repeat("regions", async () => {
        await loadRegions();
        return 4000 + grid.regions.length; // a long list is expensive for the nodes and the browser
    });
    setInterval(() => {
        if (!document.hidden) notify("tick");
    }, 1000);
}

/** Cache for regionAt(): `index` is the result for all addresses in [at, end). @type {{of: Region[] | null, at: number,
 *  end: number, index: number}} */
const last_lookup = {of: null, at: 0, end: 0, index: -1};

/** Returns the index of the region that contains the address, or -1. Fast for ascending addresses.
 *  @param {number} address */
export function regionAt(address) {
    const {regions} = grid;
    if (last_lookup.of === regions && address >= last_lookup.at && address < last_lookup.end) return last_lookup.index;
    let low = 0,
        high = regions.length; // binary search for the first region that ends after the address
    while (low < high) {
        const middle = (low + high) >> 1;
        if (regions[middle].end <= address) low = middle + 1;
        else high = middle;
    }
    const found = regions[low],
        is_in = found !== undefined && found.at <= address;
    last_lookup.of = regions;
    last_lookup.index = is_in ? low : -1;
    last_lookup.at = is_in ? found.at : address;
    last_lookup.end = is_in ? found.end : (found?.at ?? Infinity);
    return last_lookup.index;
}
