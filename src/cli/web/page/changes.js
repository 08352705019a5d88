// SPDX-License-Identifier: Apache-2.0
/** What differs between two moments, in the panel: by region, by key of a dictionary, and down to the bytes. */
import { between, grid, list } from "./grid.js";
import { valueCell } from "./rows.js";
import { bytes, clock, count, fill, hex, messageOf, setText, span, visible } from "./text.js";

const UNUSUAL_SHARE = 0.2, UNUSUAL_TIMES = 4, UNUSUAL_PAGES = 8;

/** The last answer: the past does not change. */
const known = { question: "", answer: /** @type {any} */ (null) };

/** @param {string} path @param {Record<string, string>} values */
async function ask(path, values) {
  const question = JSON.stringify([path, values]);
  if (known.question !== question)
    Object.assign(known, { answer: (await list(path, values, true)).items, question });
  return known.answer;
}

/** @param {number} part @param {number} all */
function percent(part, all) {
  const share = part / Math.max(1, all) * 100;
  return `${share > 0 && share < 0.1 ? "under 0.1" : share.toFixed(share > 0 && share < 10 ? 1 : 0)} %`;
}

/** Did it change more than usual? What was made or dropped did. @param {any} region */
const isUnusual = ({ state, pages, all_pages, usual_pages }) => state !== "there" || (usual_pages >= 0 &&
  ((pages - usual_pages) / all_pages > UNUSUAL_SHARE || (pages >= UNUSUAL_PAGES && pages > UNUSUAL_TIMES * usual_pages)));

/** Regions that changed, the unusual ones first. @param {any} parts of the panel @param {(region: any) => void} open */
export async function fillChanges(parts, open) {
  const { base, moment, usual } = grid;
  if (!base || !moment)
    return;
  if (!parts.regions.tHead)
    setText(parts.found, "comparing …");
  const { regions, unnamed_bytes, has_usual } = await ask("changes", { ...between(), ...(usual ? { usual: usual.file } : {}) });
  const surplus = (/** @type {any} */ region) => region.pages - Math.max(0, region.usual_pages);
  const sorted = regions.toSorted((/** @type {any} */ a, /** @type {any} */ b) => Number(isUnusual(b)) - Number(isUnusual(a)) || surplus(b) - surplus(a) ||
    b.bytes - a.bytes);
  setText(parts.found, `${clock(base.ms)} → ${clock(moment.ms)}`);
  fill(parts.regions, ["Region", ">Bytes", ">Share", ">Before"], sorted.map((/** @type {any} */ region) => ({ key: region.name, cells: [
    { text: visible(region.name), go: () => { open(region); } }, bytes(region.bytes),
    `${isUnusual(region) ? "▲ " : ""}${region.state === "there" ? percent(region.pages, region.all_pages) : region.state}`,
    region.usual_pages < 0 ? "–" : percent(region.usual_pages, region.all_pages)] })));
  const before = has_usual && usual ? `Before: the same in the ${span((base.ms - usual.ms) / 1000)} before A. ▲ is unusual, and comes first.` :
    "There is no earlier moment to tell what is usual.";
  setText(parts.say, `${sorted.length ? "" : "No region differs. "}${unnamed_bytes ? `${bytes(unnamed_bytes)} differ outside of regions. ` : ""}` +
    `Share: pages of 4 KiB that differ. ${before}`);
}

/** Bytes as people read them: as text, if they are one. @param {string} digits hexadecimal @param {number} length of all, of which the first are there */
function bytesText(digits, length) {
  const values = digits.match(/../g)?.map((two) => parseInt(two, 16)) ?? [], end = values.findLastIndex((value) => value !== 0) + 1;
  if (end === 0)
    return length > 1 ? "zeros" : "0";
  const is_text = end > 2 && values.slice(0, end).every((value) => value >= 32 && value < 127), more = length > values.length ? "…" : "";
  return is_text ? `"${String.fromCharCode(...values.slice(0, end))}"${more}` : `${digits.replace(/..(?=.)/g, "$& ")}${more}`;
}

/** @param {any} parts @param {any} region @param {(address: number) => void} show */
async function fillPlaces(parts, region, show) {
  const { places, is_cut } = await ask("places", { ...between(), address: String(region.at), length: String(region.bytes) });
  setText(parts.found, is_cut ? `the first ${places.length} places` : `${places.length} place${places.length === 1 ? "" : "s"}`);
  fill(parts.entries, ["Address", "Before", "After"], places.map((/** @type {any} */ place) => ({ key: place.address_str, cells: [
    { text: hex(Number(place.address_str), grid.digits), go: () => { show(Number(place.address_str)); } },
    { text: bytesText(place.before, place.length), title: place.before }, { text: bytesText(place.after, place.length), title: place.after }] })));
}

/** @param {any} parts @param {string} name */
async function fillKeys(parts, name) {
  const { from, to } = between(), { entries, same, ...counts } = await ask("keys", { from, to, name }), all = counts.changed + counts.new + counts.gone;
  setText(parts.found, `${Object.entries(counts).map(([what, n]) => `${count(Number(n))} ${what}`).join(", ")}; ${count(same)} the same`);
  setText(parts.say, all > entries.length ? `These are the first ${entries.length}.` : "");
  const value = (/** @type {any} */ { id, key }, /** @type {string | null} */ text, /** @type {string} */ at) => (
    text === null ? "–" : valueCell(text, visible(key), { kind: "dict", name, id, at }));
  fill(parts.entries, ["Key", "Before", "After"], entries.map((/** @type {any} */ entry) => ({ key: entry.id, cells: [
    { text: visible(entry.key), title: visible(entry.key) }, value(entry, entry.before, from), value(entry, entry.after, to)] })));
}

/** One region: by key, if it is a dictionary at both moments, else by place. @param {any} parts @param {any} region @param {string | null} dictionary its name
 *  @param {(address: number) => void} show */
export async function fillRegion(parts, region, dictionary, show) {
  if (!parts.entries.tHead)
    setText(parts.found, "comparing …");
  if (dictionary === null) {
    await fillPlaces(parts, region, show);
    return;
  }
  try {
    await fillKeys(parts, dictionary);
  } catch (error) { // it may not have existed at one of the moments
    await fillPlaces(parts, region, show);
    setText(parts.say, `These are bytes, because the keys cannot be compared: ${messageOf(error)}`);
  }
}

/** The 16 bytes from `at` on, of the earlier moment first, if they differ. @param {{bytes: Uint8Array, other?: Uint8Array}} page @param {number} at */
export function rowsOf(page, at) {
  const { bytes: now, other } = page;
  return other?.subarray(at, at + 16).some((value, i) => value !== now[at + i]) ? [other, now] : [now];
}
