// SPDX-License-Identifier: Apache-2.0
/** The grid's health: the indicator in the header, the verdict, and the findings of `mcomp doctor`. They are green only
 *  if current data shows no problem. */
import {grid, isLive, fetchJson, listen, nodesDown, now, repeat} from "./grid.js";
import {$, clock, el, errorText, plural, setText, escapeText} from "./text.js";

const INTERVAL_MS = 15000,
    RETRY_MS = 3000,
    CAUSES = 3,
    EXPIRY_MS = 60000;

/** @typedef {{state: string, check: string, text: string, id?: string, cause?: string, summary?: string,
 *  remedy?: string}} Finding */

/** The last run of `mcomp doctor`. `findings` is null while there is no current result; `error` then has the reason, if
 *  the run failed.
 *  @type {{findings: Finding[] | null, error: string, ms: number}} */
const doctor = {findings: null, error: "", ms: 0};

const openFindings = () => (doctor.findings ?? []).filter((finding) => finding.state !== "ok" && !finding.cause);
/** @param {string} text */
const capitalize = (text) => text.charAt(0).toUpperCase() + text.slice(1);
/** Escapes a message, and marks up the commands that it quotes. @param {string} text */
const withCommands = (text) =>
    escapeText(text, 2000)
        .split(/'((?:mcomp|systemctl|journalctl|docker|kubectl)[ -][^']*)'/)
        .map((part, i) => (i % 2 ? el("code", {}, part) : part));

/** Returns the class and the text of the indicator. */
function summarize() {
    const down = nodesDown().length,
        state = grid.view?.health.state,
        machines = grid.view?.machines ?? [],
        machines_down = machines.filter((/** @type {any} */ machine) => machine.state === "down").length,
        open = openFindings(),
        bad = open.filter((finding) => finding.state !== "hint").length;
    if (!isLive()) return grid.last_sample_ms || grid.problems.size ? ["bad", "▲ no data"] : ["muted", "checking …"];
    if (machines_down && machines.length > 1) return ["bad", `▲ ${plural(machines_down, "machine")} down`];
    if (down) return ["bad", `▲ ${down === grid.nodes && down > 1 ? "all nodes" : plural(down, "node")} down`];
    if (state === "degraded" || state === "down") return ["bad", `▲ ${state}`];
    if (state === "warning" && !bad) return ["hint", "▲ warning"];
    if (!doctor.findings || !state) return doctor.error ? ["hint", "not checked"] : ["muted", "checking …"];
    if (bad) return ["bad", `▲ ${plural(bad, "problem")}`];
    if (state === "unknown") return ["hint", "partly checked"];
    return open.length ? ["hint", plural(open.length, "hint")] : ["ok", "all well"];
}

function drawIndicator() {
    const [name, text] = summarize();
    $("health").hidden = false;
    $("health").className = `pill ${name}`;
    setText($("health"), text);
}

/** Returns the verdict's colour, its headline, and the lines below it. */
function getVerdict() {
    const health = grid.view?.health,
        [tone, summary] = summarize();
    if (!isLive() || (!health && tone !== "bad"))
        return {tone, title: tone === "bad" ? "The grid's current state is unknown" : "Checking the grid …", lines: []};
    const [first, ...others] = health?.causes ?? [];
    if (first) {
        const lines = others.slice(0, CAUSES).map((/** @type {any} */ cause) => `Also, ${cause.text}.`);
        const effect = health.text.replace(`: ${first.text}`, "");
        return {tone, title: capitalize(first.text), lines: [effect, `What to do: ${first.remedy}.`, ...lines]};
    }
    // The samples of the nodes are newer than the view, and the doctor also checks the data.
    if (tone === "bad" && !["degraded", "down"].includes(health?.state)) {
        const lines = openFindings()
            .filter(({state}) => state !== "hint")
            .slice(0, 1)
            .map(({check, text}) => `${check}: ${text}`);
        return {tone, title: capitalize(summary.replace("▲ ", "")), lines};
    }
    return {tone: health.state === "healthy" ? "ok" : tone, title: health.text, lines: []};
}

/** Shows whether the grid is healthy, or else the most serious cause and its remedy. @param {any} box */
export function drawVerdict(box) {
    const {tone, title, lines} = getVerdict(),
        key = JSON.stringify([tone, title, lines]);
    if (box.drawn === key) return;
    box.drawn = key;
    box.className = `verdict ${tone}`;
    box.replaceChildren(el("h2", {}, escapeText(title, 1000)), ...lines.map((line) => el("p", {}, withCommands(line))));
}

/** Creates the card of a finding, with its consequences folded away.
 *  @param {Finding} finding
 *  @param {Set<string>} expanded IDs of the findings whose consequences the user has unfolded */
function createFinding({state, check, text, id, remedy}, expanded) {
    const consequences = (doctor.findings ?? []).filter(({cause}) => id && cause === id);
    const details = el(
        "details",
        {"data-id": id, open: expanded.has(id ?? "")},
        el("summary", {}, plural(consequences.length, "consequence")),
        el(
            "ul",
            {},
            consequences.map((one) => el("li", {}, withCommands(`${one.check}: ${one.summary ?? one.text}`))),
        ),
    );
    return el(
        "div",
        {className: `check ${state === "hint" ? "" : "bad"}`},
        el("b", {}, state),
        el(
            "div",
            {},
            el("strong", {}, `${escapeText(check)}: `),
            withCommands(remedy ? `${text}: ${remedy}` : text),
            consequences.length > 0 && details,
        ),
    );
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
    const key = JSON.stringify([findings, nothing]);
    setText(caption, findings ? `mcomp doctor, ${clock(doctor.ms)}` : "");
    if (box.drawn === key) return;
    box.drawn = key;
    const expanded = new Set([...box.querySelectorAll("details[open]")].map((details) => details.dataset.id));
    box.replaceChildren(
        ...open.map((finding) => createFinding(finding, expanded)),
        open.length ? "" : el("p", {className: "muted"}, nothing),
    );
}

/** Runs `mcomp doctor` periodically, and at once when the state of a node or of the grid changes. During an outage,
 *  the last findings stay until there are new ones, because an unstable grid changes faster than the doctor runs. */
export function pollHealth() {
    let outage = "",
        phase = "healthy";
    const wake = repeat("doctor", async () => {
        const outage_before = outage,
            phase_before = phase;
        try {
            const {items} = await fetchJson("doctor", {}, true);
            if (phase !== phase_before) return 0;
            Object.assign(doctor, {findings: items, error: "", ms: now()});
        } catch (error) {
            Object.assign(doctor, {findings: null, error: errorText(error)});
        }
        drawIndicator();
        return outage !== outage_before ? 0 : doctor.findings ? INTERVAL_MS : RETRY_MS;
    });
    listen(() => {
        const state = grid.view?.health.state ?? "healthy",
            current = `${nodesDown()}${state === "healthy" ? "" : state}`;
        const current_phase = nodesDown().length || ["degraded", "down"].includes(state) ? "outage" : state;
        // findings expire while the page is hidden
        const is_outdated = phase !== current_phase || (doctor.findings && now() - doctor.ms > EXPIRY_MS);
        if (is_outdated) Object.assign(doctor, {findings: null, error: ""});
        if (is_outdated || outage !== current) wake();
        outage = current;
        phase = current_phase;
        drawIndicator();
    });
}
