// SPDX-License-Identifier: Apache-2.0
/** Colours and bytes of the squares in view: asked for once a second, and kept, so that moving and zooming draws what is there already. */
import { between, binary, grid, past, repeat } from "./grid.js";
import { PAGE } from "./text.js";

const TILE = 256, TILES_KEPT = 2000, PAGES_KEPT = 600, LIT_MS = 1500;

/** Numbers as "0-3,7". @param {number[]} sorted */
function ranges(sorted) {
  const found = [];
  for (let i = 0, first = 0; i < sorted.length; i++) {
    if (i + 1 < sorted.length && sorted[i + 1] === sorted[i] + 1)
      continue;
    found.push(first === i ? `${sorted[i]}` : `${sorted[first]}-${sorted[i]}`);
    first = i + 1;
  }
  return found;
}

/** Forget what was seen first. @param {Map<any, any>} kept @param {number} most */
function forget(kept, most) {
  for (const key of kept.keys()) {
    if (kept.size <= most)
      return;
    kept.delete(key);
  }
}

export const memory = {
  /** Shades of 256 squares each, by the question and "NODE:NUMBER". @type {Map<string, Uint8Array>} */
  tiles: new Map(),
  /** By number. other: the bytes of the earlier moment, when two are compared.
   *  @type {Map<number, {bytes: Uint8Array, lit: Float64Array, known: boolean, other?: Uint8Array}>} */
  pages: new Map(),
  /** What to ask for: set by the map. */
  /** @type {{by: string, cell: number, tiles: Map<number, number[]>, pages: number[]}} tiles: numbers, by node */
  wanted: { by: "time", cell: PAGE, tiles: new Map(), pages: [] },
  /** @type {() => void} something has come */
  changed: () => {},
  /** @type {number | null} the page that the Bytes tab shows, which need not be in view */
  selected_page: null,
  lit_until: 0,
};

/** What squares are coloured by. For a past moment it is what was written since; for two moments, what differs. */
export const colouredBy = () => (grid.base ? "between" : grid.moment ? grid.moment.round ? "changed" : "time" : memory.wanted.by);

/** Returns the arguments that select the colours. @returns {Record<string, string>} */
function colouring() {
  const { moment } = grid, by = colouredBy();
  if (by === "between")
    return between();
  if (by === "changed")
    return { by, since: String(moment?.round ?? grid.newest_round) };
  return moment ? { by, after: String(Math.max(0, Math.floor(moment.ms / 1000))) } : { by };
}
/** Which question its tiles answer. */
export const question = () => `${Object.values(colouring()).join()}/${memory.wanted.cell}`;

async function askTiles() {
  const { cell, tiles } = memory.wanted, key = question(), names = [], runs = [];
  for (const [node, numbers] of [...tiles].sort((a, b) => a[0] - b[0])) {
    const sorted = numbers.toSorted((a, b) => a - b);
    names.push(...sorted.map((number) => `${key}/${node}:${number}`));
    runs.push(...ranges(sorted).map((range) => `${node}:${range}`));
  }
  if (!names.length)
    return;
  if (grid.base && names.every((name) => memory.tiles.has(name)))
    return; // the past does not change
  const shades = await binary("map", { cell: String(cell), tiles: runs.join(","), ...colouring() });
  names.forEach((name, i) => {
    memory.tiles.delete(name);
    memory.tiles.set(name, shades.subarray(i * TILE, (i + 1) * TILE));
  });
  forget(memory.tiles, TILES_KEPT);
  memory.changed();
}

/** @param {number} number @param {Uint8Array} bytes @param {boolean} known */
function take(number, bytes, known) {
  const before = memory.pages.get(number), until = performance.now() + LIT_MS, lit = before ? before.lit : new Float64Array(PAGE);
  if (before?.known && known) {
    for (let i = 0; i < PAGE; i++) {
      if (before.bytes[i] !== bytes[i])
        lit[i] = memory.lit_until = until;
    }
  }
  memory.pages.delete(number);
  memory.pages.set(number, { bytes, lit, known });
}

/** In the past, bytes that are others now are lit, or those that differ between both moments. @param {number} number @param {Uint8Array} other */
function compare(number, other) {
  const page = memory.pages.get(number);
  if (!page)
    return;
  page.other = grid.base ? other : undefined;
  for (let i = 0; i < PAGE; i++)
    page.lit[i] = page.bytes[i] === other[i] ? 0 : Infinity;
}

async function askPages() {
  const pages = [...new Set([...memory.wanted.pages, memory.selected_page ?? []].flat())].sort((a, b) => a - b);
  if (!pages.length)
    return;
  const { moment, base } = grid, values = { pages: ranges(pages).join(",") };
  if (base && pages.every((page) => memory.pages.get(page)?.other))
    return;
  const [found, other] = await Promise.all([binary("bytes", { ...values, ...past() }),
    moment ? binary("bytes", base ? { ...values, at: base.file } : values) : null]);
  if (moment !== grid.moment || base !== grid.base)
    return;
  pages.forEach((number, i) => {
    const from = i * (PAGE + 1) + 1, end = from + PAGE;
    take(number, found.subarray(from, end), found[from - 1] === 1);
    if (other && other[from - 1] === 1)
      compare(number, other.subarray(from, end));
  });
  forget(memory.pages, PAGES_KEPT);
  memory.changed();
}

/** @type {(() => void) | null} ends the rest before the next question */
let hurry = null;
/** The view shows something else now: ask soon. */
export const askSoon = () => { hurry?.(); };

/** Keep asking for what is in view. */
export function followMemory() {
  repeat("memory", async () => {
    const { moment } = grid;
    if (!grid.is_moment_missing)
      await Promise.all([askTiles(), askPages()]).catch((error) => { if (moment === grid.moment && !grid.is_moment_missing) throw error; });
    const ms = memory.wanted.pages.length ? memory.wanted.pages.length > 16 ? 500 : 250 : 1000;
    await new Promise((done) => {
      const timer = setTimeout(done, ms);
      hurry = () => { clearTimeout(timer); setTimeout(done, 60); hurry = null; };
    });
    return 0;
  });
}
