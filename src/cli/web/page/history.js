// SPDX-License-Identifier: Apache-2.0
/** The timeline's background: activity, events, and the interval that the journals cover. */
import {fetchJson, now, repeat} from "./grid.js";
import {errorText, escapeText} from "./text.js";

/** @typedef {{text: string, is_outage: boolean, from_ms: number, to_ms: number}} GridEvent */

/** Operations per second, newest first. An element is null for a time before `mcomp web` started. */
let activity = {end_ms: 0, step_ms: 0, values: /** @type {(number | null)[]} */ ([])};
/** @type {GridEvent[]} */
let recorded = [];

/** `start_ms` is the oldest time that the journals cover, or 0 if there is none or it is unknown. `problem` has the
 *  reason if it is unknown. */
export const journal = {start_ms: 0, problem: ""};

/** Returns all known events, newest first. */
export const listEvents = () => recorded.toSorted((a, b) => b.from_ms - a.from_ms);

/** Keeps the history current. Returns a function that refreshes the activity at once.
 *  @param {() => number} oldest returns the time at the left end of the timeline
 *  @param {() => void} changed */
export function pollHistory(oldest, changed) {
    repeat("journal", async () => {
        try {
            Object.assign(journal, {start_ms: (await fetchJson("journal", {}, true)).items.start_ms, problem: ""});
        } catch (error) {
            Object.assign(journal, {start_ms: 0, problem: errorText(error)});
        }
        changed();
        return 5000;
    });
    return repeat("history", async () => {
        const {items} = await fetchJson("history", {seconds: String(Math.ceil((now() - oldest()) / 1000))}, true),
            ms = now();
        activity = {end_ms: ms + items.end_ms, step_ms: items.step_ms, values: items.activity};
        recorded = items.events.map((/** @type {any} */ event) => ({
            text: event.text,
            is_outage: event.outage,
            from_ms: ms - event.from_age_ms,
            to_ms: ms - event.to_age_ms,
        }));
        changed();
        return 3000;
    });
}

/** The area of the timeline, in pixels. `xOf` converts a time to a position.
 *  @typedef {{context: CanvasRenderingContext2D, css: (name: string) => string, left: number, right: number, top:
 *  number, bottom: number,
 *             xOf: (ms: number) => number}} Track */

/** Draws the chart of operations per second. @param {Track} track */
function drawActivity({context, css, right, top, bottom, xOf}) {
    const {end_ms, step_ms, values} = activity,
        highest = Math.max(1, ...values.map(Number));
    context.fillStyle = css("strong");
    context.beginPath();
    values.forEach((value, i) => {
        const from = Math.floor(xOf(end_ms - (i + 1) * step_ms)),
            to = Math.min(right, Math.ceil(xOf(end_ms - i * step_ms)));
        const high = 1 + (Number(value) / highest) * (bottom - top);
        if (value !== null && from < to) context.rect(from, bottom - high, to - from, high);
    });
    context.globalAlpha = 0.55;
    context.fill();
    context.globalAlpha = 1;
}

/** Marks each event, and labels as many as fit: outages first, then the start of the journal, then the newest others.
 *  @param {Track} track */
function drawEvents({context, css, left, right, top, bottom, xOf}) {
    const events = listEvents().map((event) => ({...event, colour: css(event.is_outage ? "bad" : "muted")}));
    const start = {
        text: "journal starts",
        is_outage: false,
        from_ms: journal.start_ms,
        to_ms: journal.start_ms,
        colour: css("accent"),
    };
    const marks = [
        ...events.filter((event) => event.is_outage),
        start,
        ...events.filter((event) => !event.is_outage),
    ].filter((event) => xOf(event.to_ms) >= left && xOf(event.from_ms) <= right);
    const taken = marks.map(({from_ms}) => [Math.max(left, xOf(from_ms)) - 4, Math.max(left, xOf(from_ms)) + 4]);
    for (const {from_ms, to_ms, colour} of marks.toReversed()) {
        const x = Math.max(left, xOf(from_ms));
        context.fillStyle = colour;
        context.globalAlpha = 0.2;
        context.fillRect(x, top, xOf(to_ms) - x, bottom - top);
        context.globalAlpha = 1;
        context.fillRect(x - 0.5, top - 4, 1, bottom - top + 4);
        context.beginPath();
        context.moveTo(x, top - 11);
        context.lineTo(x + 4, top - 3);
        context.lineTo(x - 4, top - 3);
        context.fill();
    }
    context.textAlign = "left";
    for (const {from_ms, colour, text} of marks) {
        const label = escapeText(text, 40),
            wide = context.measureText(label).width,
            x = Math.max(left, xOf(from_ms));
        const at = [x + 9, x - 9 - wide].find(
            (from) => from >= left && from + wide <= right && taken.every(([a, b]) => from + wide < a || from > b),
        );
        if (at === undefined) continue;
        taken.push([at - 6, at + wide + 6]);
        context.fillStyle = colour;
        context.fillText(label, at, top - 3);
    }
}

/** Draws the timeline's background. @param {Track} track */
export function drawHistory(track) {
    const {context, css, left, right, bottom, xOf} = track;
    context.save();
    context.beginPath();
    context.rect(left - 4, 0, right - left + 8, bottom + 2);
    context.clip();
    drawActivity(track);
    drawEvents(track);
    if (journal.start_ms) {
        const x = Math.max(left, xOf(journal.start_ms));
        context.fillStyle = css("accent");
        context.fillRect(x, bottom - 1, Math.max(0, right - x), 3);
    }
    context.restore();
}
