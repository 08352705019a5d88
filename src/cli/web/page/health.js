// SPDX-License-Identifier: Apache-2.0
/** The grid's health: the indicator in the header, and the findings of `mcomp doctor`. The indicator is green only if
 *  current data shows no problem. */
import {grid, isLive, fetchJson, listen, nodesDown, now, repeat} from "./grid.js";
import {$, clock, el, errorText, plural, setText, escapeText} from "./text.js";

const INTERVAL_MS = 15000,
    RETRY_MS = 3000,
    EXPIRY_MS = 60000;

/** The last run of `mcomp doctor`. `findings` is null while there is no current result; `error` then has the reason, if
 *  the run failed.
 *  @type {{findings: {state: string, check: string, text: string}[] | null, error: string, ms: number}} */
const doctor = {findings: null, error: "", ms: 0};

const openFindings = () => (doctor.findings ?? []).filter((finding) => finding.state !== "ok");

/** Returns the class and the text of the indicator. */
function summarize() {
    const down = nodesDown().length,
        open = openFindings(),
        bad = open.filter((finding) => finding.state !== "hint").length;
    if (!isLive()) return grid.last_sample_ms || grid.problems.size ? ["bad", "▲ no data"] : ["muted", "checking …"];
    if (down) return ["bad", `▲ ${down === grid.nodes && down > 1 ? "all nodes" : plural(down, "node")} down`];
    if (!doctor.findings) return doctor.error ? ["hint", "not checked"] : ["muted", "checking …"];
    if (bad) return ["bad", `▲ ${plural(bad, "problem")}`];
    return open.length ? ["hint", plural(open.length, "hint")] : ["ok", "all well"];
}

function drawIndicator() {
    const [name, text] = summarize();
    $("health").hidden = false;
    $("health").className = `pill ${name}`;
    setText($("health"), text);
}

/** Shows the findings that need attention, problems first.
 *  @param {any} box
 *  @param {any} caption receives the time of the run */
export function drawFindings(box, caption) {
    const {findings, error} = doctor,
        open = openFindings().toSorted((a, b) => Number(a.state === "hint") - Number(b.state === "hint"));
    const nothing = error
        ? `Not checked: ${error}`
        : !findings
          ? "Checking …"
          : isLive()
            ? `${findings.length} checks, and nothing to do.`
            : "The grid's current state is unknown.";
    const key = JSON.stringify([open, nothing]);
    setText(caption, findings ? `mcomp doctor, ${clock(doctor.ms)}` : "");
    if (box.drawn === key) return;
    box.drawn = key;
    box.replaceChildren(
        ...open.map(({state, check, text}) =>
            el(
                "div",
                {className: `check ${state === "hint" ? "" : "bad"}`},
                el("b", {}, state),
                el("span", {}, el("strong", {}, `${escapeText(check)}: `), escapeText(text, 2000)),
            ),
        ),
        open.length ? "" : el("p", {className: "muted"}, nothing),
    );
}

/** Runs `mcomp doctor` periodically, and at once when a node goes down or comes back. */
export function pollHealth() {
    let outage = "";
    const wake = repeat("doctor", async () => {
        const outage_before = outage;
        try {
            const {items} = await fetchJson("doctor", {}, true);
            if (outage !== outage_before) return 0;
            Object.assign(doctor, {findings: items, error: "", ms: now()});
        } catch (error) {
            Object.assign(doctor, {findings: null, error: errorText(error)});
        }
        drawIndicator();
        return doctor.findings ? INTERVAL_MS : RETRY_MS;
    });
    listen(() => {
        // findings expire while the page is hidden
        if (outage !== nodesDown().join() || (doctor.findings && now() - doctor.ms > EXPIRY_MS)) {
            outage = nodesDown().join();
            Object.assign(doctor, {findings: null, error: ""});
            wake();
        }
        drawIndicator();
    });
}
