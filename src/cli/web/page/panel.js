// SPDX-License-Identifier: Apache-2.0
/** The panel next to the map. It shows one tab, reloads it periodically, and says when its contents are incomplete or out of date. */
import { makeBytes } from "./bytes.js";
import { makeClients } from "./clients.js";
import { makeData } from "./data.js";
import { grid, now, rest, seen } from "./grid.js";
import { show } from "./map.js";
import { askSoon, memory } from "./memory.js";
import { makeOverview } from "./overview.js";
import { $, PAGE, clock, el, messageOf, setText, visible } from "./text.js";

const RELOAD_MS = 2000, TYPING_MS = 120, SLOW_MS = 5000;

/** @typedef {import("./text.js").View} View */

/** What is shown. */
export const shown = {
  tab: "overview",
  /** @type {import("./grid.js").Region | null} opened in Data */ region: null,
  /** The byte that was clicked. */ address: 0,
};

/** @type {import("./data.js").Navigation} */
const navigation = {
  select: (region) => { shown.region = region; renew(); },
  showByte: (address) => {
    shown.address = address;
    show(address - address % 256, address - address % 256 + 256);
    openTab("bytes");
  },
  reload: () => { void reload(); },
};

/** @type {Record<string, {label: string, make: () => View}>} */
const TABS = {
  overview: { label: "Overview", make: makeOverview },
  data: { label: "Data", make: () => makeData(shown.region, navigation) },
  bytes: { label: "Bytes", make: () => makeBytes(shown.address) },
  clients: { label: "Clients", make: makeClients },
};

/** The open tab. `loaded_ms` is the time of its last successful load, and `loading_ms` the start of the one in progress; both are 0 if there is none.
 *  @param {View} view */
const track = (view) => ({ view, notice: el("p", { className: "notice", role: "status" }), error: "", warning: "", loaded_ms: 0, loading_ms: 0 });
let current = track({ nodes: [] }), loads = 0;

/** Updates the open tab from what the page knows. */
export function drawPanel() {
  const { view, notice, error, warning, loaded_ms, loading_ms } = current;
  const failure = error || (loading_ms && now() - loading_ms > SLOW_MS ? "Waiting for a response." : "");
  const text = view.problem?.() || (failure ? `${failure}${loaded_ms ? ` Shown is what was known at ${clock(loaded_ms)}.` : ""}` : warning);
  setText(notice, text && `▲ ${visible(text, 1000)}`);
  view.draw?.();
}

async function reload() {
  const number = ++loads, tab = current, isCurrent = () => number === loads;
  tab.loading_ms = now();
  await rest(TYPING_MS);
  if (!isCurrent())
    return;
  let error = "", warning = "";
  try {
    warning = await tab.view.load?.(isCurrent) ?? "";
  } catch (failure) {
    error = messageOf(failure);
  }
  if (!isCurrent())
    return;
  Object.assign(tab, { error, warning, loading_ms: 0, loaded_ms: error ? tab.loaded_ms : now() });
  drawPanel();
}

/** Rebuilds the open tab. */
export function renew() {
  const body = $("body");
  current = track(TABS[shown.tab].make());
  body.replaceChildren(current.notice, ...current.view.nodes.filter(Boolean));
  body.scrollTop = 0;
  body.ariaLabel = TABS[shown.tab].label;
  for (const button of $("tabs").children)
    button.setAttribute("aria-selected", String(button.dataset.tab === shown.tab));
  memory.selected_page = shown.tab === "bytes" && shown.address < grid.total ? Math.floor(shown.address / PAGE) : null;
  askSoon();
  drawPanel();
  void reload();
}

/** @param {string} tab */
export function openTab(tab) {
  shown.tab = tab;
  renew();
}

export function openPanel() {
  $("tabs").append(...Object.entries(TABS).map(([tab, { label }]) => {
    const button = el("button", { type: "button", role: "tab", onclick: () => { openTab(tab); } }, label);
    button.dataset.tab = tab;
    return button;
  }));
  $("health").onclick = () => { openTab("overview"); };
  renew();
  void (async () => {
    for (;;) {
      await rest(RELOAD_MS);
      await seen();
      if (!current.loading_ms)
        void reload();
    }
  })();
}
