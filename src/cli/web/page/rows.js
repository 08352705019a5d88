// SPDX-License-Identifier: Apache-2.0
/** The contents of a dictionary, a job queue or an event log, page by page. */
import { post, grid, fetchJson, momentParams } from "./grid.js";
import { READ_ONLY, dateTime, el, fillTable, errorText, setText, formatSeconds, table, escapeText } from "./text.js";

const STATES = ["failed", "taken", "waiting", "delayed"];

/** Fetches a complete value, and shows it in a dialog. @param {string} title @param {Record<string, string>} query selects one row */
async function showValue(title, query) {
  const text = el("pre", { tabIndex: 0 }, "…");
  const dialog = el("dialog", { className: "large", ariaLabel: "Value", onclose: () => { dialog.remove(); } }, el("h2", {}, title), text,
    el("div", { className: "answers" }, el("button", { type: "button", className: "do", autofocus: true, onclick: () => { dialog.close(); } }, "Close")));
  document.body.append(dialog);
  dialog.showModal();
  try {
    const [row] = (await fetchJson("rows", query, true)).items.rows;
    if (!row)
      throw new Error("It is no longer there.");
    if ("key" in row)
      setText(dialog.firstChild, escapeText(row.key, Infinity));
    setText(text, row.value.split("\n").map((/** @type {string} */ line) => escapeText(line, Infinity)).join("\n"));
  } catch (error) {
    text.replaceWith(el("p", { className: "notice", role: "alert" }, `▲ ${errorText(error)}`));
  }
}

/** Returns a table cell that previews a value, and opens the complete value when clicked.
 *  @param {string} preview @param {string} title @param {Record<string, string>} query */
export const valueCell = (preview, title, query) => ({ text: escapeText(preview, 310), expand: () => { void showValue(title, query); } });

/** Creates the buttons for the previous and next page. @param {() => void} reload @param {string[]} labels */
function createPager(reload, labels) {
  /** @type {string[]} cursors of the pages from the second to the current one */
  const cursors = [];
  let /** @type {string | null} */ next = null;
  const turn = (/** @type {() => void} */ step) => () => { step(); next = null; reload(); };
  const back = el("button", { type: "button", className: "do", onclick: turn(() => cursors.pop()) }, labels[0]), number = el("span", { className: "muted" });
  const forward = el("button", { type: "button", className: "do", onclick: turn(() => next && cursors.push(next)) }, labels[1]);
  const node = el("div", { className: "pager", hidden: true }, back, number, forward);
  return {
    node,
    /** @returns {Record<string, string>} */
    query: () => (cursors.length ? { cursor: cursors[cursors.length - 1] } : {}),
    reset: () => { cursors.length = 0; },
    update: (/** @type {string | null} */ cursor) => {
      next = cursor;
      back.disabled = !cursors.length;
      forward.disabled = !next;
      node.hidden = back.disabled && forward.disabled;
      setText(number, `page ${cursors.length + 1}`);
    },
  };
}

/** The part of a listing that depends on the kind of structure. `filter` returns extra query parameters. `draw` shows a page, and returns its caption and a
 *  remark.
 *  @typedef {{controls: any[], filter: () => Record<string, string>, draw: (page: any, entries: any) => [string, string]}} Listing @typedef {(query:
 *  Record<string, string>, restart: () => void, reload: () => void) => Listing} ListingFactory */

/** @type {ListingFactory} */
function createDictListing(query, restart) {
  const hint = "Find a key by its exact name";
  const search = el("input", { className: "search", placeholder: hint, ariaLabel: hint, spellcheck: false, autocomplete: "off", oninput: restart });
  const hexOf = (/** @type {string} */ key) => [...new globalThis.TextEncoder().encode(key)].map((byte) => byte.toString(16).padStart(2, "0")).join("");
  return {
    controls: [search],
    filter: () => /** @type {Record<string, string>} */ (search.value ? { id: hexOf(search.value) } : {}),
    draw: ({ rows, next }, entries) => {
      fillTable(entries, ["Key", "Value", ">Ends in"], rows.map((/** @type {any} */ row) => ({ key: row.id, cells: [
        escapeText(row.key), valueCell(row.value, escapeText(row.key), { ...query, id: row.id }), row.left_ms ? formatSeconds(row.left_ms / 1000) : ""] })));
      return [`${rows.length} shown${next ? ", more follow" : ""}`, search.value && !rows.length ? "There is no such key." : ""];
    },
  };
}

/** @type {ListingFactory} */
function createJobListing(query, restart, reload) {
  let state = "";
  const result = el("p", { className: "notice", role: "alert" });
  const buttons = ["", ...STATES].map((value) => el("button", { type: "button", role: "radio", value, ariaChecked: String(!value),
    onclick: () => { state = value; restart(); } }, value || "all"));
  const retry = async (/** @type {string} */ number) => {
    setText(result, "");
    await post("retry", { name: query.name, number }).catch((error) => { setText(result, `▲ Job ${number}: ${errorText(error)}`); });
    reload();
  };
  return {
    controls: [el("div", { className: "seg wraps", role: "radiogroup", ariaLabel: "State of the jobs" }, buttons), result],
    filter: () => /** @type {Record<string, string>} */ (state ? { state } : {}),
    draw: ({ rows, counts, scanned }, entries) => {
      for (const button of buttons) {
        button.setAttribute("aria-checked", String(button.value === state));
        setText(button, button.value ? `${counts[button.value].toLocaleString("en")} ${button.value}` : "all");
      }
      fillTable(entries, [">Job", "State", ">Tried", "Value", ""], rows.map((/** @type {any} */ job) => ({ key: job.id, cells: [
        job.id, job.state, String(job.attempts), valueCell(job.value, `Job ${job.id}`, { ...query, id: job.id }),
        job.state !== "failed" ? "" : { text: "Retry", disabled: !grid.write || grid.moment !== null, title: grid.write ? "" : READ_ONLY,
          go: () => { void retry(job.id); } }] })));
      const total = STATES.reduce((sum, name) => sum + counts[name], 0);
      return [total ? `${rows.length} of ${total.toLocaleString("en")} jobs` : "no jobs", scanned === undefined ? "" :
        `This queue is long: besides the failed jobs, only ${scanned.toLocaleString("en")} were examined. mcomp jobs list prints all.`];
    },
  };
}

/** @type {ListingFactory} */
const createLogListing = (query) => ({
  controls: [],
  filter: () => ({}),
  draw: ({ rows, first, last }, entries) => {
    const is_empty = BigInt(last) < BigInt(first);
    fillTable(entries, [">Number", "Time", "Value"], rows.map((/** @type {any} */ row) => ({ key: row.id, cells: [
      row.id, { text: dateTime(row.time_ms), title: new Date(row.time_ms).toJSON() }, valueCell(row.value, `Entry ${row.id}`, { ...query, id: row.id })] })));
    return [is_empty ? "empty" : `${first} to ${last}, the newest first`, is_empty || rows.length ? "" : "The entries of this page have been overwritten."];
  },
});

/** Creates the paginated view of a dictionary, job queue or event log. @param {"dict" | "jobs" | "log"} kind @param {string} name @param {any} caption @param
 *  {() => void} reload @returns {import("./text.js").View} */
export function createRowsView(kind, name, caption, reload) {
  const query = { kind, name, ...momentParams() }, entries = table("Entries"), remark = el("p", { className: "muted small", role: "status" });
  const pager = createPager(reload, kind === "log" ? ["‹ Newer", "Older ›"] : ["‹ Previous", "Next ›"]);
  const listing = { dict: createDictListing, jobs: createJobListing, log: createLogListing }[kind](query, () => { pager.reset(); reload(); }, reload);
  return {
    nodes: [...listing.controls, remark, pager.node, entries],
    load: async (isCurrent) => {
      const { items: page } = await fetchJson("rows", { ...query, ...listing.filter(), ...pager.query() }, true);
      if (!isCurrent())
        return;
      const [title, text] = listing.draw(page, entries);
      setText(caption, title);
      setText(remark, text);
      pager.update(page.next);
    },
  };
}
