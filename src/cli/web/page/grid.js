// SPDX-License-Identifier: Apache-2.0
/** What the page knows of the grid, and how it asks for more. Hidden pages ask for nothing. */
import { dateTime, messageOf } from "./text.js";

const SECONDS_KEPT = 300, LIVE_MS = 10000, RETRY_MS = 2000;
const OLDER_MS = 3000; // a moment whose data is this much older than its time gets a warning
const tokenKey = () => `token ${location.pathname}`; // a proxy may offer several grids under different paths

/** Moves the token from the address to the tab's storage, so that it survives a reload. Returns false if the address has none. */
function storeToken() {
  const here = new URLSearchParams(location.hash.slice(1)), token = here.get("token");
  if (token) {
    sessionStorage.setItem(tokenKey(), token);
    here.delete("token");
    history.replaceState(null, "", `#${here}`);
  }
  return Boolean(token);
}

/** Takes the token of this address, and of any that is pasted later: a browser loads nothing if only the part after # changes. */
export function followToken() {
  storeToken();
  globalThis.addEventListener("hashchange", () => { if (storeToken()) location.reload(); });
}

/** Sends a request to `mcomp web`. The path is relative, for proxies. @param {string} path @param {Record<string, string>} [values] @param {string} [method] */
async function ask(path, values = {}, method = "GET") {
  const query = new URLSearchParams(values).toString();
  const headers = { "X-Mcomp-Token": sessionStorage.getItem(tokenKey()) ?? "", "X-Mcomp-Host": location.host };
  const response = await fetch(`api/${path}${query ? `?${query}` : ""}`, { method, headers, cache: "no-store" }).catch(() => null);
  if (response?.ok)
    return response;
  const error = (await response?.json().catch(() => null))?.error; // a proxy's own errors are not JSON
  if (error)
    throw new Error(error.text ?? error);
  throw new Error(`mcomp web does not answer${response ? ` (the proxy reports status ${response.status})` : ""}. ${
    method === "POST" ? "The change may still have been made, or be in progress." : "Does it still run?"}`);
}

/** Fetches a document, as it was at the moment that the page shows. `warning` says why it is incomplete, or is empty.
 *  @param {string} path @param {Record<string, string>} [values] @param {boolean} [always_now] @returns {Promise<{items: any, warning: string}>} */
export async function list(path, values = {}, always_now = false) {
  const response = await ask(path, always_now ? values : { ...values, ...past() });
  return { items: await response.json(), warning: JSON.parse(response.headers.get("X-Mcomp-Warning") ?? '""') };
}

/** Change something. @param {string} path @param {Record<string, string>} [values] */
export const change = async (path, values) => { await ask(path, values, "POST"); };

/** @param {string} path @param {Record<string, string>} values */
export const binary = async (path, values) => new Uint8Array(await (await ask(path, values)).arrayBuffer());

/** @typedef {{name: string, at: number, end: number, bytes: number, structure: any, type: string | null, shape: any, part_of: string | null}} Region */
/** round 0: no snapshot, but a time that the journals have. bytes: of the file. @typedef {{file: string, round: number, ms: number, bytes?: number}} Moment */

/** What is known. */
export const grid = {
  name: "", nodes: 0, node_bytes: 0, total: 0, digits: 8, write: false, version: "",
  /** @type {Region[]} by address */
  regions: [],
  /** When `regions` was fetched, or 0 if the regions of the moment that is shown are unknown. */
  regions_ms: 0,
  /** Why the last attempt to fetch them failed, or empty. */
  regions_problem: "",
  /** @type {any[]} what `mcomp top` said in each of the last seconds */
  seconds: [],
  /** @type {Map<string, string>} messages for the banner, by source. Only its source removes a message */
  problems: new Map(),
  /** @type {number} when the last second came, ms since 1970, or 0 */
  heard: 0,
  /** What the page shows; null: now. @type {Moment | null} */
  moment: null,
  /** True if that moment cannot be read. */
  is_moment_missing: false,
  /** An earlier moment, with which that one is compared. @type {Moment | null} */
  base: null,
  /** What changes from this one to `base` is the usual. @type {Moment | null} */
  usual: null,
  /** Of the newest snapshot. */
  newest_round: 0,
};

let clock_offset_ms = 0, heard_at = -Infinity; // heard_at is by performance.now()

/** Returns the time on the machine of `mcomp web`, in ms since 1970. The browser's clock may differ from the grid's. */
export const now = () => Date.now() + clock_offset_ms;

/** Returns true if the last element of `grid.seconds` describes the present. */
export const isLive = () => !grid.problems.has("seconds") && performance.now() - heard_at < LIVE_MS;

/** Returns the numbers of the nodes that were not serving requests in the last second. @returns {number[]} */
export const nodesDown = () => (grid.seconds.at(-1)?.nodes ?? []).filter((/** @type {any} */ node) => node.state !== "up").map(
  (/** @type {any} */ node) => node.node);

/** What to ask with for the moment that the page shows. @returns {Record<string, string>} */
export const past = () => (grid.moment ? { at: grid.moment.file } : {});

/** @type {Set<(what: string) => void>} called with "seconds", "regions", "moment", "problem", or "tick" once a second */
const listeners = new Set();
/** @param {(what: string) => void} listener */
export const listen = (listener) => { listeners.add(listener); };
/** @param {string} what */
const tell = (what) => { for (const listener of listeners) listener(what); };

/** The two moments that are compared; else nothing. @returns {Record<string, string>} */
export const between = () => (grid.base && grid.moment ? { from: grid.base.file, to: grid.moment.file } : {});

/** Show another moment, or compare two. @param {Moment | null} moment @param {Moment | null} base @param {Moment | null} usual */
export function setMoments(moment, base, usual) {
  if (moment !== grid.moment) {
    Object.assign(grid, { regions: [], regions_ms: 0, regions_problem: "", is_moment_missing: false });
    grid.problems.delete("moment");
  }
  grid.problems.delete("memory");
  Object.assign(grid, { moment, base, usual });
  tell("regions");
  tell("moment");
  void askRegions();
}

/** Returns a warning if a moment's data is much older than its time. Throws if the moment cannot be read. @param {Moment} moment */
async function checkMoment(moment) {
  const { time_ms } = (await list("moment", { at: moment.file }, true)).items;
  return moment.ms - time_ms > OLDER_MS ? `This is the grid at ${dateTime(time_ms)}, the last moment before ${dateTime(moment.ms)} that the journal has.` : "";
}

async function askRegions() {
  const { moment } = grid;
  let warning = "", problem = "", is_missing = moment !== null, regions = null;
  try {
    warning = moment ? await checkMoment(moment) : "";
    is_missing = false;
    regions = (await list("regions", moment ? { at: moment.file } : {}, true)).items.regions;
  } catch (error) {
    problem = `${moment && is_missing ? `No data for ${dateTime(moment.ms)}` : "The regions cannot be listed"}: ${messageOf(error)}`;
  }
  if (moment !== grid.moment)
    return;
  if (regions) {
    grid.regions_ms = now();
    grid.regions = regions.map((/** @type {any} */ region) => {
      const at = Number(region.address_str), size = Number(region.length_str);
      return { name: region.name, at, end: at + size, bytes: size, structure: region.structure, type: region.type, shape: region.shape,
        part_of: region.part_of };
    });
  }
  Object.assign(grid, { regions_problem: problem, is_moment_missing: is_missing });
  setProblem("moment", is_missing ? problem : warning);
  tell("regions");
}

/** Shows a message in the banner, or removes that of this source. @param {string} source @param {string} problem empty: none */
export function setProblem(source, problem) {
  if ((grid.problems.get(source) ?? "") === problem)
    return;
  if (problem)
    grid.problems.set(source, problem);
  else
    grid.problems.delete(source);
  tell("problem");
}

/** @param {number} ms */
export const rest = (ms) => new Promise((done) => { setTimeout(done, ms); });

/** Until the page is visible. */
export const seen = () => new Promise((done) => {
  if (!document.hidden)
    return done(undefined);
  const look = () => { if (!document.hidden) { document.removeEventListener("visibilitychange", look); done(undefined); } };
  document.addEventListener("visibilitychange", look);
});

/** Calls work() repeatedly while the page is visible. An error stays in the banner until the same work succeeds. Returns a function that ends a pause.
 *  @param {string} source for setProblem() @param {() => Promise<number>} work returns how many ms to pause */
export function repeat(source, work) {
  let wake = () => {};
  void (async () => {
    for (;;) {
      await seen();
      let ms = RETRY_MS;
      try {
        ms = await work();
        setProblem(source, "");
      } catch (error) {
        setProblem(source, messageOf(error));
      }
      await new Promise((done) => {
        wake = () => { done(undefined); };
        setTimeout(done, ms);
      });
    }
  })();
  return () => { wake(); };
}

export async function open() {
  const about = await (await ask("grid")).json();
  grid.name = about.grid;
  grid.nodes = about.nodes;
  grid.node_bytes = Number(about.segment_size);
  grid.total = grid.nodes * grid.node_bytes;
  grid.digits = Math.max(8, (grid.total - 1).toString(16).length);
  grid.write = about.write;
  grid.version = about.version;
}

/** Keep asking for what changes each second, and for regions. */
export function follow() {
  let next = 0;
  repeat("seconds", async () => {
    const news = await (await ask("seconds", { from: String(next) })).json();
    clock_offset_ms = news.now_ms - Date.now();
    if (news.problem)
      throw new Error(news.problem);
    next = news.next;
    for (const node of news.seconds.flatMap((/** @type {any} */ second) => second.nodes))
      node.operations = node.operations_per_s + node.transactions_per_s; // also changes of dictionaries, queues and logs
    if (news.seconds.length) {
      grid.seconds = [...grid.seconds, ...news.seconds].slice(-SECONDS_KEPT);
      grid.heard = news.now_ms - news.age_ms;
      heard_at = performance.now() - news.age_ms;
      tell("seconds");
    }
    return 50;
  });
  repeat("regions", async () => {
    await askRegions();
    return 4000;
  });
  setInterval(() => { if (!document.hidden) tell("tick"); }, 1000);
}

/** The last answer of regionAt(), which is that for all addresses from `at` to `end`. @type {{of: Region[] | null, at: number, end: number, index: number}} */
const near = { of: null, at: 0, end: 0, index: -1 };

/** Index of the region with this address, or -1. Quick when addresses come in their order. @param {number} address */
export function regionAt(address) {
  const { regions } = grid;
  if (near.of === regions && address >= near.at && address < near.end)
    return near.index;
  let low = 0, high = regions.length; // the first one that ends behind the address
  while (low < high) {
    const middle = low + high >> 1;
    if (regions[middle].end <= address)
      low = middle + 1;
    else
      high = middle;
  }
  const found = regions[low], is_in = found !== undefined && found.at <= address;
  near.of = regions;
  near.index = is_in ? low : -1;
  near.at = is_in ? found.at : address;
  near.end = is_in ? found.end : found?.at ?? Infinity;
  return near.index;
}
