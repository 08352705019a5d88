// SPDX-License-Identifier: Apache-2.0
/** The panel. It shows one tab, reloads it periodically, and warns when its contents are incomplete or stale. It
 *  covers the map, except in the Map tab and in comparisons. */
import {createBytesTab} from "./bytes.js";
import {createClientsTab} from "./clients.js";
import {createDataTab} from "./data.js";
import {closeDialogs} from "./dialogs.js";
import {grid, loadRegions, now, sleep, whenVisible} from "./grid.js";
import {showRange} from "./map.js";
import {pollSoon, memory} from "./memory.js";
import {createOverviewTab} from "./overview.js";
import {$, PAGE, clock, el, errorText, setText, escapeText} from "./text.js";
import {goToMoment} from "./time.js";

const RELOAD_MS = 2000,
    TYPING_MS = 120,
    SLOW_MS = 5000;

/** @typedef {import("./text.js").View} View */

/** The panel's selection. */
export const shown = {
    tab: "overview",
    /** @type {string | null} the name of the region that is open in the Data tab */ region: null,
    /** The address shown in the Map tab. */ address: 0,
};

/** What the user has chosen in each view, such as a filter, an index or a page. The open view's state is part of the
 *  address, so its keys must differ from those of location.js. An empty value stands for the default.
 *  @type {Map<string, Record<string, string>>} */
const states = new Map();

/** Returns the key in `states` of the open view. All regions share one. */
const viewName = () => (shown.tab === "data" && shown.region !== null ? "region" : shown.tab);

/** Replaces the state of the view that `shown` selects. @param {Record<string, string>} state */
export function resetState(state) {
    states.set(viewName(), state);
}

/** `changed` is called when `shown` may have changed. Its argument is true while the user types.
 *  @type {{changed: (is_typing?: boolean) => void}} */
export const panelCallbacks = {changed: () => {}};

/** @type {import("./data.js").Navigation} */
export const navigation = {
    select: (region, state = {}) => {
        Object.assign(shown, {tab: "data", region});
        states.set("region", state);
        rebuildPanel();
    },
    openAt: (moment, state) => {
        resetState(state);
        goToMoment(moment);
    },
    state: () => states.get(viewName()) ?? {},
    setState: (values, is_typing) => {
        resetState({...navigation.state(), ...values});
        panelCallbacks.changed(is_typing);
    },
    refreshRegions: () => {
        void loadRegions();
    },
    showByte: (address) => {
        shown.address = address;
        showRange(address - (address % 256), address - (address % 256) + 256);
        openTab("bytes");
    },
    showOnMap: (from, end) => {
        shown.address = from;
        showRange(from, end);
        openTab("bytes");
    },
    reload: () => {
        void reload();
    },
};

/** @type {Record<string, {label: string, create: () => View}>} */
const TABS = {
    overview: {label: "Overview", create: () => createOverviewTab(navigation)},
    data: {label: "Data", create: () => createDataTab(shown.region, navigation)},
    bytes: {label: "Map", create: () => createBytesTab(shown.address)},
    clients: {label: "Clients", create: () => createClientsTab(navigation)},
};

/** Creates the state of an open tab. `loaded_ms` is the time of its last successful load, and `loading_ms` the start of
 *  the load in progress; each is 0 if there is none.
 *  @param {View} view */
const createTabState = (view) => ({
    view,
    notice: el("p", {className: "notice", role: "status"}),
    error: "",
    warning: "",
    loaded_ms: 0,
    loading_ms: 0,
});
let current = createTabState({nodes: []}),
    loads = 0;

/** Redraws the open tab without fetching. */
export function drawPanel() {
    const {view, notice, error, warning, loaded_ms, loading_ms} = current;
    if (view.isOutdated?.()) {
        rebuildPanel();
        return;
    }
    const failure = error || (loading_ms && now() - loading_ms > SLOW_MS ? "Waiting for a response." : "");
    const text =
        view.problem?.() ||
        (failure ? `${failure}${loaded_ms ? ` Shown is what was known at ${clock(loaded_ms)}.` : ""}` : warning);
    setText(notice, text && `▲ ${escapeText(text, 1000)}`);
    view.draw?.();
}

async function reload() {
    const number = ++loads,
        tab = current,
        isCurrent = () => number === loads;
    tab.loading_ms = now();
    await sleep(TYPING_MS);
    if (!isCurrent()) return;
    let error = "",
        warning = "";
    try {
        warning = (await tab.view.load?.(isCurrent)) ?? "";
    } catch (failure) {
        error = errorText(failure);
    }
    if (!isCurrent()) return;
    Object.assign(tab, {error, warning, loading_ms: 0, loaded_ms: error ? tab.loaded_ms : now()});
    drawPanel();
}

/** Rebuilds the open tab. */
export function rebuildPanel() {
    const body = $("body");
    if (!Object.hasOwn(TABS, shown.tab)) shown.tab = "overview";
    closeDialogs(); // their results would go to the view that is being replaced
    panelCallbacks.changed();
    current = createTabState(TABS[shown.tab].create());
    body.replaceChildren(current.notice, ...current.view.nodes.filter(Boolean));
    memory.is_visible = shown.tab === "bytes" || (shown.tab === "data" && grid.base !== null);
    document.body.classList.toggle("with-map", memory.is_visible);
    body.dataset.tab = shown.tab;
    body.scrollTop = 0;
    body.ariaLabel = TABS[shown.tab].label;
    for (const button of $("tabs").children)
        button.setAttribute("aria-selected", String(button.dataset.tab === shown.tab));
    memory.selected_page =
        shown.tab === "bytes" && shown.address < grid.total ? Math.floor(shown.address / PAGE) : null;
    pollSoon();
    drawPanel();
    void reload();
}

/** Switches the panel to a tab. @param {string} tab */
export function openTab(tab) {
    shown.tab = tab;
    rebuildPanel();
}

export function initPanel() {
    $("tabs").append(
        ...Object.entries(TABS).map(([tab, {label}]) => {
            const button = el(
                "button",
                {
                    type: "button",
                    role: "tab",
                    onclick: () => {
                        openTab(tab);
                        if (tab === "bytes") $("map").focus();
                    },
                },
                label,
            );
            button.dataset.tab = tab;
            return button;
        }),
    );
    $("health").onclick = () => {
        openTab("overview");
    };
    rebuildPanel();
    void (async () => {
        for (;;) {
            await sleep(RELOAD_MS);
            await whenVisible();
            if (!current.loading_ms) void reload();
        }
    })();
}
