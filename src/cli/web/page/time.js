// SPDX-License-Identifier: Apache-2.0
/** The timeline. Its handle selects a snapshot, or any time that the journals cover, for the whole page. A second
 *  handle selects a moment to compare with. */
import {grid, isLive, fetchJson, listen, nodesDown, now, repeat, setMoments} from "./grid.js";
import {drawHistory, pollHistory, journal} from "./history.js";
import {
    $,
    clock,
    dateTime,
    el,
    errorText,
    escapeText,
    fullTime,
    momentTime,
    plural,
    setText,
    formatSeconds,
} from "./text.js";

const KEY = "◆ snapshot \u2002▲ event \u2002height: operations";
const HOURS = [1 / 6, 1, 6, 24, 168],
    EDGE = 16,
    REACH = 160,
    NEAR = 8,
    DAY_MS = 86400000,
    DEBOUNCE_MS = 250,
    LABEL_POLL_MS = 2000,
    COMPARED_MS = 60000;
const NICE_MS = [60, 300, 600, 1800, 3600, 10800, 21600, 43200, 86400].map((seconds) => seconds * 1000);

/** @typedef {import("./grid.js").Moment} Moment */
/** @type {Moment[]} the nodes' snapshots, oldest first */
let moments = [];
let hours = 1;
/** Returns true if each second since `journal.start_ms` can be shown. */
const hasJournal = () => journal.start_ms > 0;

/** The handles' positions: `to` is the shown moment (null for now), and `from` the one to compare with. Moves are
 *  debounced, since each moment costs a file on the server.
 *  @type {{to: Moment | null, from: Moment | null}} */
const handles = {to: null, from: null};
/** @type {any} */
let debounce = null;

export const timelineCallbacks = {compared: () => {}};
/** State of the snapshot list. `problem` explains why the list is unknown or incomplete. */
export const snapshots = {newest_first: /** @type {Moment[]} */ ([]), is_known: false, problem: ""};

const lineCanvas = () => /** @type {HTMLCanvasElement} */ ($("line"));
/** Converts a time to a position on the timeline. @param {number} ms */
const timeToX = (ms) => EDGE + (1 - (now() - ms) / (hours * 3600000)) * (lineCanvas().clientWidth - 2 * EDGE);

/* ---- drawing ---- */

/** Draws the time axis.
 *  @param {CanvasRenderingContext2D} context
 *  @param {(name: string) => string} css
 *  @param {number} wide
 *  @param {number} bottom */
function drawScale(context, css, wide, bottom) {
    const length = hours * 3600000,
        gap = NICE_MS.find((ms) => (ms / length) * wide > 70) ?? DAY_MS,
        shift = new Date().getTimezoneOffset() * 60000;
    context.fillStyle = css("strong");
    context.fillRect(EDGE, bottom, wide - 2 * EDGE, 1);
    for (let ms = Math.ceil((now() - length - shift) / gap) * gap + shift; ms <= now(); ms += gap) {
        const x = timeToX(ms);
        if (x < 30 || x > wide - 30) continue;
        context.fillStyle = css("strong");
        context.fillRect(x, bottom, 1, 4);
        context.fillStyle = css("muted");
        context.fillText(
            gap >= DAY_MS ? fullTime(ms).slice(0, 10) : clock(ms).replace(/:\d\d(?=\D*$)/, ""),
            x,
            bottom + 14,
        );
    }
}

/** Draws one of the timeline's handles.
 *  @param {CanvasRenderingContext2D} context
 *  @param {(name: string) => string} css
 *  @param {number} bottom
 *  @param {Moment | null} moment
 *  @param {string} letter */
function drawHandle(context, css, bottom, moment, letter) {
    const x = Math.max(EDGE, timeToX(moment?.ms ?? now()));
    context.fillStyle = css(moment ? "accent" : isLive() && !nodesDown().length ? "ok" : "bad");
    if (letter) context.fillRect(x - 0.75, bottom - 22, 1.5, 22);
    context.beginPath();
    context.arc(x, letter ? bottom - 22 : bottom, letter ? 9 : 6, 0, 7);
    context.fill();
    context.fillStyle = css("on-accent");
    context.font = `600 11px ${css("sans")}`;
    context.fillText(letter, x, bottom - 18);
}

function drawLine() {
    const canvas = lineCanvas(),
        wide = canvas.clientWidth,
        high = canvas.clientHeight,
        dpr = Math.min(2, devicePixelRatio || 1);
    const context = canvas.getContext("2d");
    const style = getComputedStyle(document.documentElement),
        css = (/** @type {string} */ name) => style.getPropertyValue(`--${name}`).trim();
    if (!context) return;
    canvas.width = Math.round(wide * dpr);
    canvas.height = Math.round(high * dpr);
    context.scale(dpr, dpr);
    context.font = `11px ${css("sans")}`;
    context.textAlign = "center";
    const bottom = high - 18;
    if (handles.from && handles.to) {
        const x = timeToX(handles.from.ms);
        context.globalAlpha = 0.16;
        context.fillStyle = css("accent");
        context.fillRect(x, bottom - 22, timeToX(handles.to.ms) - x, 22);
        context.globalAlpha = 1;
    }
    drawScale(context, css, wide, bottom);
    drawHistory({context, css, left: EDGE, right: wide - EDGE, top: 14, bottom, xOf: timeToX});
    for (const moment of moments) {
        const x = timeToX(moment.ms),
            size = moment.file === handles.to?.file && !handles.from ? 8 : 5;
        if (x < EDGE) continue;
        context.fillStyle = css(moment.is_abandoned ? "strong" : "accent");
        context.beginPath();
        context.moveTo(x, bottom - size);
        context.lineTo(x + size, bottom);
        context.lineTo(x, bottom + size);
        context.lineTo(x - size, bottom);
        context.fill();
    }
    if (handles.from) drawHandle(context, css, bottom, handles.from, "A");
    if (handles.from || !handles.to?.round) drawHandle(context, css, bottom, handles.to, handles.from ? "B" : "");
}

/** Updates a handle's ARIA slider attributes for screen readers.
 *  @param {any} handle
 *  @param {Moment | null} moment
 *  @param {string} text */
function updateSlider(handle, moment, text) {
    const values = {
        "aria-valuetext": text,
        "aria-valuemin": "0",
        "aria-valuemax": String(hasJournal() ? hours * 3600 : moments.length),
        "aria-valuenow": String(
            hasJournal()
                ? Math.max(0, Math.round(hours * 3600 - (now() - (moment?.ms ?? now())) / 1000))
                : moment
                  ? Math.max(
                        0,
                        moments.findIndex((one) => one.file === moment.file),
                    )
                  : moments.length,
        ),
    };
    for (const [name, value] of Object.entries(values)) {
        if (handle.getAttribute(name) !== value) handle.setAttribute(name, value);
    }
}

/** Says where a moment's data comes from. @param {Moment} moment */
function describeSource(moment) {
    const {round, file, labels, is_abandoned} = moments.find((one) => one.file === moment.file) ?? moment;
    if (round) return `${is_abandoned ? "abandoned " : ""}snapshot ${escapeText(labels?.join(", ") || file)}`;
    return grid.is_moment_missing && file === grid.moment?.file ? "no data" : "from the journal";
}

function drawClock() {
    const {to, from} = handles,
        ago = (/** @type {Moment} */ moment) => `${formatSeconds((now() - moment.ms) / 1000)} ago`,
        down = nodesDown().length;
    const trouble = !isLive()
        ? grid.last_sample_ms
            ? "▲ Not live"
            : "Connecting"
        : down === grid.nodes
          ? "▲ Grid down"
          : down
            ? `▲ ${plural(down, "node")} down`
            : "";
    const advice = from
        ? "Drag A and B, or type @16:40 .. @16:44."
        : hasJournal()
          ? "Click the line, or type @16:44:10, to go back."
          : moments.length
            ? "Click a snapshot to go back."
            : "";
    const past = [from, to].filter((moment) => moment !== null);
    setText($("clock"), to ? past.map((moment) => momentTime(moment)).join(" → ") : clock(now()));
    setText($("source"), to ? `${past.map(describeSource).join(" → ")}${from ? "" : `, ${ago(to)}`}` : "");
    setText($("hint"), `${advice} \u2002${KEY}`);
    $("live").disabled = !to;
    $("live").classList.toggle("bad", Boolean(trouble));
    setText($("live"), to ? "Back to now" : trouble || "● Live");
    setText($("compare"), from ? "End comparison" : "Compare");
    $("compare").disabled = !from && !hasJournal() && moments.length < 2;
    $("compare").title = $("compare").disabled ? journal.problem || "There have to be two snapshots, or a journal" : "";
    updateSlider($("line"), to, to ? `${clock(to.ms)}, ${ago(to)}` : "now");
    $("before").hidden = !from;
    if (from) {
        updateSlider($("before"), from, `${clock(from.ms)}, ${ago(from)}`);
        $("before").style.left = `${Math.max(EDGE, timeToX(from.ms)) - 12}px`;
    }
}

export const drawTime = () => {
    drawLine();
    drawClock();
};

/* ---- navigation ---- */

/** Returns the start of the baseline for a comparison: an interval of about the same length that ends at `from`.
 *  @param {Moment} from
 *  @param {Moment} to */
function baselineOf(from, to) {
    const ms = from.ms - (to.ms - from.ms),
        earlier = moments.filter((one) => one.ms < from.ms);
    return hasJournal() && ms >= journal.start_ms
        ? momentAt(ms)
        : (earlier.toSorted((a, b) => Math.abs(a.ms - ms) - Math.abs(b.ms - ms))[0] ?? null);
}

/** Switches the page to the moments that the handles select. */
function applyHandles() {
    clearTimeout(debounce);
    let {to, from} = handles;
    if (from && to && from.ms > to.ms) [from, to] = [to, from];
    Object.assign(handles, {to, from});
    if (to?.file !== grid.moment?.file || from?.file !== grid.base?.file) {
        document.documentElement.toggleAttribute("data-past", to !== null);
        setMoments(to, from, from && to ? baselineOf(from, to) : null);
    }
    drawTime();
}

/** Moves a handle, and updates the page at once or after the debounce delay.
 *  @param {Moment | null | undefined} moment
 *  @param {boolean} [at_once]
 *  @param {boolean} [before] move the comparison handle */
function moveHandle(moment, at_once = true, before = false) {
    if (before) handles.from = moment ?? handles.from;
    else if (moment || !handles.from) handles.to = moment ?? null;
    drawTime();
    clearTimeout(debounce);
    if (at_once) applyHandles();
    else debounce = setTimeout(applyHandles, DEBOUNCE_MS);
}

/** Shows a moment, or the present for null, and compares it with `from` unless that is null.
 *  @param {Moment | null} to @param {Moment | null} from */
export function showMoments(to, from) {
    Object.assign(handles, {to, from});
    applyHandles();
}
/** Returns to the live view, and ends any comparison. */
export const goToNow = () => showMoments(null, null);
/** Shows a snapshot, and ends any comparison. @param {Moment} moment */
export const goToMoment = (moment) => showMoments(moment, null);

/** Returns the moment for a time, which the journals may or may not cover. @param {number} ms @returns {Moment} */
const momentAt = (ms) => ({file: `@${(ms / 1000).toFixed(3)}`, round: 0, ms});

/** Returns the moment nearest to `ms` that the journals cover. @param {number} ms */
const journalMoment = (ms) => momentAt(Math.max(journal.start_ms + 100, Math.min(now() - 1000, ms)));

/** Returns the moment at position `x` of the timeline: a nearby snapshot, null (now) near the right end, the exact time
 *  if there are journals, or else `otherwise`.
 *  @param {number} x
 *  @param {Moment | null} otherwise */
function momentAtX(x, otherwise) {
    const by = moments.toSorted((a, b) => Math.abs(timeToX(a.ms) - x) - Math.abs(timeToX(b.ms) - x))[0],
        reach = hasJournal() ? NEAR : REACH;
    const to_now = handles.from ? Infinity : Math.abs(timeToX(now()) - x);
    if (by && Math.abs(timeToX(by.ms) - x) < Math.min(to_now, reach)) return by;
    if (to_now < (hasJournal() ? NEAR : REACH)) return null;
    const share = Math.max(0, Math.min(1, (x - EDGE) / (lineCanvas().clientWidth - 2 * EDGE)));
    return hasJournal() ? journalMoment(now() - (1 - share) * hours * 3600000) : otherwise;
}

/** Returns the newest moment that can be compared, or undefined if there is none. */
const latestMoment = () => (hasJournal() ? momentAt(now() - 1000) : moments.at(-1));

/** Parses a past time as the commands do, but in the browser's zone. Returns ms since 1970. @param {string} text */
async function parseTime(text) {
    const parse = async (/** @type {number} */ near_ms) => {
        const east = -new Date(near_ms).getTimezoneOffset(),
            zone = `${east < 0 ? "-" : "+"}${new Date(Math.abs(east) * 60000).toISOString().slice(11, 16)}`;
        const {value, problem} = (await fetchJson("parse-time", {text, zone}, true)).items;
        if (problem) throw new Error(`Write a time as @16:44:10 or @-5min, or name a snapshot: ${problem}`);
        return value;
    };
    const ms = await parse(now());
    return new Date(ms).getTimezoneOffset() === new Date(now()).getTimezoneOffset() ? ms : parse(ms);
}

/** Returns the moment for a time, or for a snapshot's name or label. Throws if there is none. @param {string} text */
export async function findMoment(text) {
    const name = text.replace(/^@\s*/, ""),
        isNamed = (/** @type {Moment} */ moment) => moment.file === name || moment.labels?.includes(name);
    // since the list was loaded, a snapshot may have been taken, or a label moved
    if (!moments.some(({file}) => file === name)) await loadSnapshots(true);
    const named = name === "newest" ? snapshots.newest_first[0] : snapshots.newest_first.find(isNamed);
    if (name === "newest" && named?.is_abandoned)
        throw new Error(
            `${named.file} is abandoned, because a restore or reset has since replaced its data: take a new snapshot, or give this name instead of newest`,
        );
    if (named) return named;
    if (name.endsWith(".mcsnap")) throw new Error(`The nodes have no snapshot ${escapeText(name)}`);
    const ms = await parseTime(name),
        precision_ms = ms % 1000 || hasJournal() ? 1 : 1000;
    // a snapshot's time is printed without its last digits
    return moments.findLast((moment) => moment.ms >= ms && moment.ms < ms + precision_ms) ?? momentAt(ms);
}

/** @param {string} text */
const isNow = (text) => /^@?\s*now$/i.test(text);

/** Like findMoment(), for one end of a comparison. Only a journal can hold the present still. @param {string} text */
async function findEnd(text) {
    if (!isNow(text)) return findMoment(text);
    if (hasJournal()) return momentAt(await parseTime("now"));
    throw new Error(
        `Comparing with @now needs a journal${journal.problem ? " that can be read" : ""}: take a snapshot, and write @newest`,
    );
}

/** Shows the grid as it was at a time, or "now", or compares "A .. B". Throws if the text is invalid.
 *  @param {string} text */
export async function goTo(text) {
    const texts = text.split(/\s*(?:\.\.|→)\s*/);
    if (texts.length === 1) {
        if (isNow(text)) goToNow();
        else moveHandle(await findMoment(text));
        return;
    }
    if (texts.length > 2 || texts.includes(""))
        throw new Error("Write a comparison with two times, as in @16:40 .. @16:44");
    const [from, to] = await Promise.all(texts.map(findEnd));
    if (from.ms > to.ms)
        throw new Error(`Write the earlier time first: ${dateTime(from.ms)} is after ${dateTime(to.ms)}`);
    showMoments(to, from);
    timelineCallbacks.compared();
}

/** Moves a handle with the keyboard: by seconds if there are journals, else between snapshots.
 *  @param {KeyboardEvent} event
 *  @param {boolean} before */
function onKey(event, before) {
    const direction = {ArrowLeft: -1, ArrowDown: -1, ArrowRight: 1, ArrowUp: 1, PageUp: -10, PageDown: 10}[event.key],
        at = before ? handles.from : handles.to;
    const ms = at?.ms ?? now();
    if (event.key === "End" && !before) goToNow();
    else if (direction && hasJournal()) {
        const next = ms + direction * (Math.abs(direction) > 1 || event.shiftKey ? 60000 : 1000);
        moveHandle(next < now() - 500 ? journalMoment(next) : handles.from ? at : null, false, before);
    } else if (direction) {
        const earlier = moments.filter((one) => one.ms < ms),
            later = moments.filter((one) => one.ms > ms),
            steps = Math.abs(direction) > 1 ? 5 : 1;
        // moving past the last snapshot selects the present
        moveHandle(
            direction < 0 ? (earlier.at(-steps) ?? moments[0]) : (later[steps - 1] ?? (handles.from ? at : null)),
            false,
            before,
        );
    } else return;
    event.preventDefault();
}

/** Toggles comparison. A past moment is compared with the latest. That one is compared with the previous snapshot or,
 *  without one, with a minute earlier. */
function toggleComparison() {
    if (handles.from) {
        handles.from = null;
        applyHandles();
        return;
    }
    const to = latestMoment();
    if (!to) return;
    const from = handles.to && handles.to.ms < to.ms ? handles.to : moments.findLast((one) => one.ms < to.ms);
    showMoments(to, from ?? (hasJournal() ? journalMoment(to.ms - COMPARED_MS) : null));
    timelineCallbacks.compared();
}

/** Returns a warning about damaged files and about labels without an intact file, or "".
 *  @param {any[]} files
 *  @param {any[]} intact */
function describeUnusable(files, intact) {
    const usable = new Set(intact.flatMap((file) => file.labels ?? [])),
        lost = [...new Set(files.flatMap((file) => file.labels ?? []))].filter((label) => !usable.has(label)),
        damaged = files.filter((file) => !file.sound && !file.missing).length;
    const problems = [
        ...(lost.length ? [`No intact file for the ${lost.length > 1 ? "labels" : "label"} ${lost.join(", ")}`] : []),
        ...(damaged ? [`${plural(damaged, "damaged file")} not shown`] : []),
    ];
    return problems.length ? `▲ ${problems.join("; ")}: see mcomp snapshot list.` : "";
}

/** Fetches the list of snapshots. The nodes send it newest first, by round.
 *  @param {boolean} [is_urgent] do not accept a list that `mcomp web` has cached */
export async function loadSnapshots(is_urgent = false) {
    try {
        const {items} = await fetchJson("snapshots", is_urgent ? {fresh: "1"} : {}, true),
            valid = items.filter((/** @type {any} */ one) => one.sound);
        const problem = describeUnusable(items, valid);
        Object.assign(snapshots, {
            is_known: true,
            problem: problem || (journal.problem && `Some may be missing: ${journal.problem}`),
            newest_first: valid.map((/** @type {any} */ one) => ({
                file: one.file,
                round: one.round,
                bytes: one.bytes,
                labels: one.labels,
                is_abandoned: one.abandoned,
                ms: Number(one.header.cut_utc_ns_str) / 1e6,
            })),
        });
    } catch (error) {
        Object.assign(snapshots, {
            is_known: false,
            problem: `They cannot be listed: ${errorText(error)}`,
            newest_first: [],
        });
    }
    moments = snapshots.newest_first.toSorted((a, b) => a.ms - b.ms);
    grid.newest_round = snapshots.newest_first[0]?.round ?? 0;
    drawTime();
}

function initPointer() {
    const canvas = lineCanvas();
    let is_down = false,
        moves_before = false;
    const place = (/** @type {PointerEvent} */ event) => event.clientX - canvas.getBoundingClientRect().left;
    const drag = (/** @type {PointerEvent} */ event) => {
        moveHandle(momentAtX(place(event), moves_before ? handles.from : handles.to), false, moves_before);
    };
    canvas.addEventListener("pointerdown", (event) => {
        const {from, to} = handles,
            x = place(event);
        is_down = true;
        moves_before = Boolean(from && to && Math.abs(timeToX(from.ms) - x) < Math.abs(timeToX(to.ms) - x));
        canvas.setPointerCapture(event.pointerId);
        drag(event);
    });
    canvas.addEventListener("pointermove", (event) => {
        if (is_down) drag(event);
    });
    canvas.addEventListener("pointerup", () => {
        is_down = false;
        applyHandles();
    });
    canvas.addEventListener("pointercancel", () => {
        is_down = false;
    });
}

/** Creates the buttons that select the timeline's length. @param {() => void} changed */
function createRangeButtons(changed) {
    /** @param {number} value @param {any} button */
    const choose = (value, button) => {
        hours = value;
        for (const other of $("hours").children) other.setAttribute("aria-checked", String(other === button));
        changed();
        drawTime();
    };
    $("hours").append(
        ...HOURS.map((value) =>
            el(
                "button",
                {
                    type: "button",
                    role: "radio",
                    ariaChecked: String(value === hours),
                    onclick: (/** @type {any} */ event) => {
                        choose(value, event.currentTarget);
                    },
                },
                value < 1 ? `${Math.round(value * 60)} min` : value < 24 ? `${value} h` : `${value / 24} d`,
            ),
        ),
    );
}

/** Returns true if the footer names a label, which may move to another snapshot at any time. */
const showsLabel = () =>
    moments.some(({file, labels}) => labels?.length && [grid.moment?.file, grid.base?.file].includes(file));

export function initTimeline() {
    initPointer();
    createRangeButtons(pollHistory(() => now() - hours * 3600000, drawTime));
    lineCanvas().addEventListener("keydown", (event) => {
        onKey(event, false);
    });
    $("before").addEventListener("keydown", (/** @type {KeyboardEvent} */ event) => {
        onKey(event, true);
    });
    $("live").onclick = goToNow;
    $("compare").onclick = toggleComparison;
    new ResizeObserver(drawTime).observe(lineCanvas());
    listen(drawTime);
    const pollNow = repeat("snapshots", async () => {
        await loadSnapshots(showsLabel());
        return showsLabel() ? LABEL_POLL_MS : snapshots.is_known ? 10000 : 4000;
    });
    listen((what) => what === "moment" && showsLabel() && pollNow());
}
