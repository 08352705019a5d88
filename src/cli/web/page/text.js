// SPDX-License-Identifier: Apache-2.0
/** Numbers and bytes as text for people, and elements of the page. */

export const KIB = 1024, MIB = KIB * KIB, GIB = KIB * MIB, TIB = KIB * GIB, PAGE = 4096;
export const READ_ONLY = "This page is read-only: start it with mcomp web --write";

/** @param {number} n a number of bytes */
export function bytes(n) {
  const [factor, unit] = n >= TIB ? [TIB, "TiB"] : n >= GIB ? [GIB, "GiB"] : n >= MIB ? [MIB, "MiB"] : n >= KIB ? [KIB, "KiB"] : [1, "B"];
  const value = n / factor;
  return `${value >= 100 || value % 1 === 0 ? Math.round(value) : value.toPrecision(3)} ${unit}`;
}

/** @param {number} n */
export function count(n) {
  if (n >= 1e6)
    return `${(n / 1e6).toPrecision(3)} M`;
  if (n >= 1e4)
    return `${(n / 1e3).toPrecision(3)} k`;
  return n >= 100 || n % 1 === 0 ? Math.round(n).toLocaleString("en") : n.toPrecision(2);
}

/** @param {number} ns */
export function duration(ns) {
  if (ns >= 1e9)
    return `${(ns / 1e9).toPrecision(3)} s`;
  return ns >= 1e6 ? `${(ns / 1e6).toPrecision(3)} ms` : `${Math.round(ns / 1e3)} µs`;
}

/** @param {number} seconds */
export function span(seconds) {
  if (seconds < 1)
    return "under 1 s";
  if (seconds < 60)
    return `${Math.floor(seconds)} s`;
  if (seconds < 3600)
    return `${Math.floor(seconds / 60)} min`;
  return seconds < 172800 ? `${Math.floor(seconds / 3600)} h ${Math.floor(seconds % 3600 / 60)} min` : `${Math.floor(seconds / 86400)} days`;
}

/** @param {number} ms since 1970 */
export const clock = (ms) => new Date(ms).toLocaleTimeString([], { hour: "2-digit", minute: "2-digit", second: "2-digit" });

/** Returns the time, with the date if that is not today. @param {number} ms since 1970 */
export const dateTime = (ms) => (new Date(ms).toDateString() === new Date().toDateString() ? clock(ms) :
  new Date(ms).toLocaleString([], { dateStyle: "short", timeStyle: "medium" }));

/** @param {number} n @param {string} noun */
export const plural = (n, noun) => `${n} ${noun}${n === 1 ? "" : "s"}`;

/** @param {number} address @param {number} [digits] */
export const hex = (address, digits = 8) => `0x${address.toString(16).padStart(digits, "0")}`;

/** Text of users, with what cannot be seen, or changes the direction of what follows, as escapes.
 *  @param {string} text @param {number} [most] characters */
export function visible(text, most = 200) {
  const cut = text.length > most ? `${text.slice(0, most)}…` : text;
  return cut.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, (c) => `\\u${(c.codePointAt(0) ?? 0).toString(16).padStart(4, "0")}`);
}

/** Returns an error's message, escaped, and with a full stop. @param {unknown} error */
export const messageOf = (error) => visible(/** @type {Error} */ (error).message, 1000).replace(/(?<![.?…])$/, ".");

/** A dictionary on several nodes has a region on each: dict/NAME, dict-1/NAME, … @param {string} region @returns {string} that of the whole */
export const wholeName = (region) => region.replace(/^dict-\d+\//, "dict/");

/** The contents of a tab. `draw` updates them from what the page already knows. `load` fetches more, and may return a warning; its argument returns false
 *  once a later call has superseded it. `problem` returns an error that does not come from `load`.
 *  @typedef {{nodes: any[], draw?: () => void, load?: (isCurrent: () => boolean) => Promise<string | void>, problem?: () => string}} View */

/** @param {string} id @returns {any} */
export const $ = (id) => document.getElementById(id);

/** Make an element. Strings become text nodes, so that nothing which comes from memory is ever markup.
 *  @param {string} tag @param {Record<string, any>} [props] properties, or attributes where the element has no such property
 *  @param {...any} kids @returns {any} */
export function el(tag, props = {}, ...kids) {
  const made = document.createElement(tag);
  for (const [name, value] of Object.entries(props)) {
    if (name in made)
      /** @type {any} */ (made)[name] = value;
    else
      made.setAttribute(name, value);
  }
  made.append(...kids.flat().filter((kid) => kid !== null && kid !== undefined && kid !== false));
  return made;
}

/** @param {string} title @param {any} [caption] an element at the right */
export const heading = (title, caption) => el("h2", {}, title, caption);
/** @param {string} label */
export const table = (label) => el("table", { ariaLabel: label });

/** Set a text only if it is another one: focus, selection and screen readers stay as they are. @param {any} element @param {string} text */
export const setText = (element, text) => { if (element && element.textContent !== text) element.textContent = text; };

/** A table whose cells keep their place: only text that has changed is set again.
 *  @param {any} table @param {string[]} heads "text" to the left, ">text" to the right @param {{key: string, cells: any[]}[]} rows a cell is text, or {text,
 *  go} for a button, {text, expand} for a value that can be opened, or {text, title} */
export function fill(table, heads, rows) {
  if (table.heads !== heads.join("|")) {
    table.heads = heads.join("|");
    table.replaceChildren(el("thead", {}, el("tr", {}, heads.map((head) => el("th", { className: head[0] === ">" ? "num" : "", scope: "col" },
      head.replace(/^>/, "") || el("span", { className: "hidden" }, "Action"))))), el("tbody"));
  }
  const body = table.tBodies[0], kept = new Map([...body.rows].map((row) => [row.dataset.key, row]));
  rows.forEach(({ key, cells }, i) => {
    const row = kept.get(key) ?? el("tr");
    kept.delete(key);
    row.dataset.key = key;
    cells.forEach((cell, n) => setCell(row.cells[n] ?? row.appendChild(el("td", { className: heads[n][0] === ">" ? "num" : "" })), cell));
    if (body.rows[i] !== row)
      body.insertBefore(row, body.rows[i] ?? null);
  });
  for (const row of kept.values())
    row.remove();
}

/** @param {any} cell @param {any} value */
function setCell(cell, value) {
  const { text, go, expand, title, disabled } = typeof value === "object" ? value : /** @type {any} */ ({ text: value });
  const tag = go ? "BUTTON" : expand ? "A" : undefined;
  if (cell.firstElementChild?.tagName !== tag)
    cell.replaceChildren(go ? el("button", { type: "button" }) : expand ? el("a", { href: "#", ariaHasPopup: "dialog" }) : "");
  cell.classList.toggle("value", Boolean(expand));
  const target = cell.firstElementChild ?? cell;
  if (target.textContent !== String(text))
    target.textContent = text;
  if (go) {
    target.onclick = go;
    target.disabled = Boolean(disabled);
  }
  if (expand) {
    target.onclick = (/** @type {Event} */ event) => { event.preventDefault(); expand(); };
    target.ariaLabel = String(text).trim() ? null : "Blank value";
  }
  if ((cell.title || "") !== (title ?? ""))
    cell.title = title ?? "";
}
