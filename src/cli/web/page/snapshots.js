// SPDX-License-Identifier: Apache-2.0
/** Snapshot actions: take, download, and restore the whole grid or one region. */
import {post, grid, fetchJson, now, setProblem} from "./grid.js";
import {
    $,
    READ_ONLY,
    bytes,
    dateTime,
    el,
    fillTable,
    errorText,
    setText,
    formatSeconds,
    fullTime,
    momentTime,
    escapeText,
    baseName,
} from "./text.js";
import {goToMoment, goToNow, loadSnapshots, snapshots} from "./time.js";

const KEEP_ALIVE_MS = 60000,
    LOSSES = 8;

/** @typedef {import("./grid.js").Moment} Moment */

/* ---- taking and downloading ---- */

/** Runs a slow action, disabling the button and showing `busy_label` on it meanwhile.
 *  @param {any} button
 *  @param {string} busy_label
 *  @param {() => Promise<void>} work */
async function runWithButton(button, busy_label, work) {
    const {textContent} = button;
    button.disabled = true;
    button.textContent = busy_label;
    setProblem("action", "");
    try {
        await work();
    } catch (error) {
        setProblem("action", `${textContent}: ${errorText(error)}`);
    }
    button.textContent = textContent;
    button.disabled = false;
}

/** @param {any} button */
const takeSnapshot = (button) =>
    runWithButton(button, "Taking a snapshot …", async () => {
        await post("snapshot");
        await loadSnapshots();
        $("say").textContent = "The snapshot is taken.";
    });

/** Creates the Overview tab's snapshot button, for screens that are too narrow for the one next to the clock. */
export const snapshotButton = () =>
    el(
        "p",
        {className: "narrow"},
        el(
            "button",
            {
                type: "button",
                className: "do",
                disabled: !grid.write,
                title: grid.write ? "" : READ_ONLY,
                onclick: (/** @type {any} */ event) => {
                    void takeSnapshot(event.currentTarget);
                },
            },
            "Take a snapshot",
        ),
    );

/** Downloads a moment's snapshot file through a one-time URL. @param {any} button @param {Moment} moment */
const download = (button, moment) =>
    runWithButton(button, "Fetching …", async () => {
        const {path} = (await fetchJson("ticket", {at: moment.file}, true)).items;
        el("a", {href: `.${path}`, download: ""}).click();
    });

/* ---- restoring ---- */

/** Lists the writes that restoring `moment` would discard, by region.
 *  @param {Moment} moment
 *  @returns {Promise<{name: string, text: string}[]>} */
async function findLosses(moment) {
    const losses = (/** @type {{name: string, pages: number}[]} */ regions, /** @type {number} */ outside_bytes) => [
        ...regions.toSorted((a, b) => b.pages - a.pages).map(({name, pages}) => ({name, text: bytes(pages * 4096)})),
        ...(outside_bytes ? [{name: "outside of regions", text: bytes(outside_bytes)}] : []),
    ];
    if (moment.round) {
        const {regions, unnamed_pages} = (await fetchJson("written", {since: String(moment.round)}, true)).items;
        return losses(regions, unnamed_pages * 4096);
    }
    const recent = `@${(now() / 1000 - 1).toFixed(1)}`,
        {regions, unnamed_bytes} = (await fetchJson("changes", {from: moment.file, to: recent}, true)).items;
    return losses(regions, unnamed_bytes);
}

/** Lists the regions that were created, dropped or replaced since `moment`. Counts of written pages miss that.
 *  @param {Moment} moment */
async function findReplacements(moment) {
    const [before, after] = await Promise.all(
        [{at: moment.file}, {}].map(async (values) => {
            const {regions} = (await fetchJson("regions", /** @type {any} */ (values), true)).items,
                whole = regions.filter((/** @type {any} */ region) => !region.part_of);
            return new Map(whole.map((/** @type {any} */ {name, id}) => [name, id]));
        }),
    );
    return [...new Set([...before.keys(), ...after.keys()])]
        .filter((name) => before.get(name) !== after.get(name))
        .map((name) => ({
            name,
            text: !before.has(name) ? "created" : after.has(name) ? "dropped and created again" : "dropped",
        }));
}

/** Shows the writes that a restore would discard.
 *  @param {any} parts
 *  @param {Moment} moment
 *  @param {string | undefined} region */
async function showLosses(parts, moment, region) {
    try {
        const [replaced, written] = await Promise.all([findReplacements(moment), findLosses(moment)]),
            names = new Set(replaced.map(({name}) => name)),
            all = [...replaced, ...written.filter(({name}) => !names.has(name))],
            losses = region ? all.filter(({name}) => baseName(name) === region) : all;
        setText(
            parts.lost,
            losses.length ? "Changes since then, which would be lost:" : "Nothing was written to it since then.",
        );
        fillTable(
            parts.losses,
            ["Region", ">Changed since"],
            losses.slice(0, LOSSES).map(({name, text}) => ({key: name, cells: [escapeText(name), text]})),
        );
        if (losses.length > LOSSES) setText(parts.more, `and ${losses.length - LOSSES} more regions`);
    } catch (error) {
        setText(parts.lost, `It is not known what was written since then: ${errorText(error)}`);
    }
}

/** Asks for confirmation, then restores `moment`.
 *  @param {Moment} moment
 *  @param {string} [region] restore only this region */
export function confirmRestore(moment, region) {
    /** @type {any} */
    const parts = {},
        then = dateTime(moment.ms),
        ago = formatSeconds((now() - moment.ms) / 1000);
    let is_running = false;
    const restore = async () => {
        const {ownerDocument} = parts.yes;
        is_running = parts.yes.disabled = parts.no.disabled = parts.first.disabled = true;
        try {
            if (parts.first.checked) {
                setText(parts.state, "Taking a snapshot of now …");
                await post("snapshot");
            }
            setText(parts.state, "Restoring …");
            await post(region ? "restore-region" : "restore", {at: moment.file, ...(region ? {name: region} : {})});
            is_running = false;
            parts.box.close();
            goToNow();
            ownerDocument.getElementById("say").textContent = `${region ?? "The grid"} is as it was at ${then}.`;
            await loadSnapshots();
        } catch (error) {
            setText(parts.state, `▲ ${errorText(error)}`);
            is_running = parts.yes.disabled = parts.no.disabled = parts.first.disabled = false;
        }
    };
    parts.box = el(
        "dialog",
        {
            ariaLabel: "Restore",
            oncancel: (/** @type {Event} */ event) => {
                if (is_running) event.preventDefault();
            },
        },
        el(
            "h2",
            {},
            region
                ? `Bring ${escapeText(region)} back as it was at ${then}?`
                : `Bring the whole grid back as it was at ${then}?`,
        ),
        el(
            "p",
            {},
            region
                ? `What any program has written to it in the last ${ago} is lost. All else stays as it is.`
                : `What any program has written to any of the ${bytes(grid.total)} in the last ${ago} is lost. ` +
                      "Until it is done, the nodes answer no other requests.",
        ),
        (parts.lost = el("p", {className: "muted"}, "Looking for what was written since then …")),
        (parts.losses = el("table", {ariaLabel: "Would be lost"})),
        (parts.more = el("p", {className: "muted"})),
        el(
            "label",
            {},
            (parts.first = el("input", {type: "checkbox", checked: true})),
            " First take a snapshot of now, so that I can come back",
        ),
        (parts.state = el("p", {role: "status"})),
        el(
            "div",
            {className: "answers"},
            (parts.no = el(
                "button",
                {
                    type: "button",
                    className: "do",
                    autofocus: true,
                    onclick: () => {
                        parts.box.close();
                    },
                },
                "Cancel",
            )),
            (parts.yes = el(
                "button",
                {type: "button", className: "do danger", onclick: restore},
                region ? "Bring it back" : "Bring all back",
            )),
        ),
    );
    // Keep the moment cached in `mcomp web`, since the nodes may prune its snapshot when they take a new one.
    const keep_alive = setInterval(() => {
        void fetchJson("regions", {at: moment.file}, true).catch(() => {});
    }, KEEP_ALIVE_MS);
    parts.box.addEventListener("close", () => {
        clearInterval(keep_alive);
        parts.box.remove();
    });
    document.body.append(parts.box);
    parts.box.showModal();
    void showLosses(parts, moment, region);
}

/* ---- buttons and list ---- */

/** Updates the buttons next to the clock for the shown moment. */
export function drawActions() {
    const {moment, base} = grid;
    $("take").hidden = moment !== null;
    $("download").hidden = $("restore").hidden = moment === null || base !== null;
    for (const name of ["take", "restore"]) {
        $(name).disabled = !grid.write;
        $(name).title = grid.write ? "" : READ_ONLY;
    }
}

export function initSnapshots() {
    $("take").onclick = () => takeSnapshot($("take"));
    $("download").onclick = () => (grid.moment ? download($("download"), grid.moment) : undefined);
    $("restore").onclick = () => {
        if (grid.moment) confirmRestore(grid.moment);
    };
    drawActions();
}

/** Lists the snapshots.
 *  @param {any} table
 *  @param {any} caption
 *  @param {any} remark receives the reason if the list is unknown or incomplete */
export function fillSnapshots(table, caption, remark) {
    const {newest_first: all, is_known, problem} = snapshots;
    setText(
        caption,
        !is_known ? "unknown" : all.length ? `${all.length}, the newest first` : problem ? "none found" : "none yet",
    );
    const abandoned = all.some((moment) => moment.is_abandoned)
        ? "Abandoned: a restore or reset has since replaced this data, so recoveries skip the file."
        : "";
    setText(remark, `${problem} ${abandoned}`.trim());
    const has_labels = all.some((moment) => moment.labels);
    fillTable(
        table,
        all.length ? ["Taken", ...(has_labels ? ["Labels"] : []), ">Size", "", ""] : [],
        all.map((moment) => ({
            key: moment.file,
            cells: [
                {
                    text: `${momentTime(moment, fullTime)}${moment.is_abandoned ? " ▲\u00a0abandoned" : ""}`,
                    title: moment.file,
                    go: () => {
                        goToMoment(moment);
                    },
                },
                ...(has_labels ? [moment.labels?.join(", ") ?? ""] : []),
                bytes(moment.bytes ?? 0),
                {
                    text: "Download",
                    go: (/** @type {any} */ event) => {
                        void download(event.currentTarget, moment);
                    },
                },
                {
                    text: "Restore",
                    disabled: !grid.write,
                    title: grid.write ? "" : READ_ONLY,
                    go: () => {
                        confirmRestore(moment);
                    },
                },
            ],
        })),
    );
}
