// SPDX-License-Identifier: Apache-2.0
/** Keeps the view in the address bar, so that reloading, Back and shared links work. The token is never part of it. */
import {grid, learnName, listen, setProblem} from "./grid.js";
import {showRange} from "./map.js";
import {navigation, panelCallbacks, rebuildPanel, resetState, shown} from "./panel.js";
import {errorText, hex} from "./text.js";
import {findMoment, showMoments} from "./time.js";

const COMMON_KEYS = ["tab", "region", "address", "from", "at"]; // all others belong to the open view

let restoring = 0; // number of calls of restore() in progress
let link_problem = ""; // the last message about a link whose moment could not be shown

/** Removes that message from the banner, since it describes only the view that the link led to. */
function clearLinkProblem() {
    if (grid.problems.get("action") === link_problem) setProblem("action", "");
}

function encodeView() {
    const {tab, region, address} = shown,
        in_region = tab === "data" && region !== null;
    const values = {
        tab: tab === "overview" ? "" : tab,
        region: in_region ? region : "",
        ...navigation.state(),
        address: tab === "bytes" ? hex(address, grid.digits) : "",
        from: grid.base?.file ?? "",
        at: grid.moment?.file ?? "",
    };
    return new URLSearchParams(Object.entries(values).filter(([, value]) => value)).toString();
}

/** Records the view once the current event is handled, so that one action is one step back.
 *  @param {boolean} [replaces] do not add a step */
function record(replaces = false) {
    if (restoring) return;
    setTimeout(() => {
        const view = encodeView();
        if (!restoring && view !== location.hash.slice(1))
            history[replaces ? "replaceState" : "pushState"](null, "", `#${view}`);
    });
}

/** Shows the view that the address describes. */
async function restore() {
    const hash = location.hash,
        values = new URLSearchParams(hash.slice(1)),
        address = Number(values.get("address") ?? NaN),
        is_valid = Number.isInteger(address) && address >= 0 && address < grid.total;
    if (values.has("token")) return; // the page is about to reload
    restoring++;
    clearLinkProblem();
    try {
        const [to, from] = await Promise.all(
            [values.get("at"), values.get("from")].map(async (name) => (name ? findMoment(name) : null)),
        );
        if (hash === location.hash) showMoments(to, to && from);
    } catch (error) {
        if (hash === location.hash) {
            showMoments(null, null);
            link_problem = `${errorText(error)} The present is shown instead.`;
            setProblem("action", link_problem);
        }
    }
    if (hash === location.hash) {
        Object.assign(shown, {
            tab: values.get("tab") ?? "overview",
            region: values.get("region"),
            address: is_valid ? address : 0,
        });
        resetState(Object.fromEntries([...values].filter(([key]) => !COMMON_KEYS.includes(key))));
        rebuildPanel();
        void learnName(shown.region ?? "");
        if (is_valid && address) showRange(address - (address % 256), address - (address % 256) + 256);
    }
    restoring--;
    record(true);
}

export function initLocation() {
    panelCallbacks.changed = record;
    listen((what) => {
        if (what !== "moment") return;
        clearLinkProblem();
        record();
    });
    globalThis.addEventListener("popstate", () => void restore());
    if (location.hash.length > 1) void restore();
}
