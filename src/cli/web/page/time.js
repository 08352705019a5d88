// SPDX-License-Identifier: Apache-2.0
/** The line of time: back to a snapshot, or to any second that the journals have, and the whole page shows the grid as it was. A second handle compares. */
import { grid, isLive, list, listen, nodesDown, now, repeat, setMoments } from "./grid.js";
import { drawHistory, followHistory, journal } from "./history.js";
import { $, clock, dateTime, el, messageOf, plural, setText, span } from "./text.js";

const KEY = "◆ snapshot \u2002▲ event \u2002height: operations";
const HOURS = [1 / 6, 1, 6, 24, 168], EDGE = 16, REACH = 160, NEAR = 8, DAY_MS = 86400000, REST_MS = 250, COMPARED_MS = 60000;
const NICE_MS = [60, 300, 600, 1800, 3600, 10800, 21600, 43200, 86400].map((seconds) => seconds * 1000);

/** @typedef {import("./grid.js").Moment} Moment */
/** @type {Moment[]} snapshots that the nodes have, the oldest first */
let moments = [];
let hours = 1, until = 0; // 0: now; else the line stands still while the past is shown
/** Returns true if each second since `journal.start_ms` can be shown. */
const hasJournal = () => journal.start_ms > 0;

/** Where the handles are. The page follows when they rest: each moment costs a file. `to` null: now. `from`: what it is compared with.
 *  @type {{to: Moment | null, from: Moment | null}} */
const aim = { to: null, from: null };
/** @type {any} */
let resting = null;

export const timeCalls = { compared: () => {} };
/** The snapshots, for their list. `problem` says why they are unknown, or that some are damaged. */
export const snapshots = { newest_first: /** @type {Moment[]} */ ([]), is_known: false, problem: "" };

const line = () => /** @type {HTMLCanvasElement} */ ($("line"));
const end = () => until || now();
/** @param {number} ms */
const placeOf = (ms) => EDGE + (1 - (end() - ms) / (hours * 3600000)) * (line().clientWidth - 2 * EDGE);

/* ---- drawing ---- */

/** @param {CanvasRenderingContext2D} context @param {(name: string) => string} css @param {number} wide @param {number} bottom */
function drawScale(context, css, wide, bottom) {
  const length = hours * 3600000, gap = NICE_MS.find((ms) => ms / length * wide > 70) ?? DAY_MS, shift = new Date().getTimezoneOffset() * 60000;
  context.fillStyle = css("strong");
  context.fillRect(EDGE, bottom, wide - 2 * EDGE, 1);
  for (let ms = Math.ceil((end() - length - shift) / gap) * gap + shift; ms <= end(); ms += gap) {
    const x = placeOf(ms);
    if (x < 30 || x > wide - 30)
      continue;
    context.fillStyle = css("strong");
    context.fillRect(x, bottom, 1, 4);
    context.fillStyle = css("muted");
    context.fillText(gap >= DAY_MS ? new Date(ms).toLocaleDateString() : clock(ms).replace(/:\d\d(?=\D*$)/, ""), x, bottom + 14);
  }
}

/** @param {CanvasRenderingContext2D} context @param {(name: string) => string} css @param {number} bottom @param {Moment | null} moment
 *  @param {string} letter */
function drawHandle(context, css, bottom, moment, letter) {
  const x = Math.max(EDGE, placeOf(moment?.ms ?? end()));
  context.fillStyle = css(moment ? "accent" : isLive() && !nodesDown().length ? "ok" : "bad");
  if (letter)
    context.fillRect(x - 0.75, bottom - 22, 1.5, 22);
  context.beginPath();
  context.arc(x, letter ? bottom - 22 : bottom, letter ? 9 : 6, 0, 7);
  context.fill();
  context.fillStyle = css("on-accent");
  context.font = `600 11px ${css("sans")}`;
  context.fillText(letter, x, bottom - 18);
}

function drawLine() {
  const canvas = line(), wide = canvas.clientWidth, high = canvas.clientHeight, dpr = Math.min(2, devicePixelRatio || 1), context = canvas.getContext("2d");
  const style = getComputedStyle(document.documentElement), css = (/** @type {string} */ name) => style.getPropertyValue(`--${name}`).trim();
  if (!context)
    return;
  canvas.width = Math.round(wide * dpr);
  canvas.height = Math.round(high * dpr);
  context.scale(dpr, dpr);
  context.font = `11px ${css("sans")}`;
  context.textAlign = "center";
  const bottom = high - 18;
  if (aim.from && aim.to) {
    const x = placeOf(aim.from.ms);
    context.globalAlpha = 0.16;
    context.fillStyle = css("accent");
    context.fillRect(x, bottom - 22, placeOf(aim.to.ms) - x, 22);
    context.globalAlpha = 1;
  }
  drawScale(context, css, wide, bottom);
  drawHistory({ context, css, left: EDGE, right: wide - EDGE, top: 14, bottom, xOf: placeOf });
  for (const moment of moments) {
    const x = placeOf(moment.ms), size = moment.file === aim.to?.file && !aim.from ? 8 : 5;
    if (x < EDGE)
      continue;
    context.fillStyle = css("accent");
    context.beginPath();
    context.moveTo(x, bottom - size);
    context.lineTo(x + size, bottom);
    context.lineTo(x, bottom + size);
    context.lineTo(x - size, bottom);
    context.fill();
  }
  if (aim.from)
    drawHandle(context, css, bottom, aim.from, "A");
  if (aim.from || !aim.to?.round)
    drawHandle(context, css, bottom, aim.to, aim.from ? "B" : "");
}

/** As a slider, for screen readers. @param {any} handle @param {Moment | null} moment @param {string} text */
function tellPlace(handle, moment, text) {
  const values = { "aria-valuetext": text, "aria-valuemin": "0", "aria-valuemax": String(hasJournal() ? hours * 3600 : moments.length),
    "aria-valuenow": String(hasJournal() ? Math.max(0, Math.round(hours * 3600 - (end() - (moment?.ms ?? end())) / 1000)) :
      moment ? Math.max(0, moments.findIndex((one) => one.file === moment.file)) : moments.length) };
  for (const [name, value] of Object.entries(values)) {
    if (handle.getAttribute(name) !== value)
      handle.setAttribute(name, value);
  }
}

function drawClock() {
  const { to, from } = aim, ago = (/** @type {Moment} */ moment) => `${span((now() - moment.ms) / 1000)} ago`, down = nodesDown().length;
  const trouble = !isLive() ? grid.heard ? "▲ Not live" : "Connecting" : down === grid.nodes ? "▲ Grid down" : down ? `▲ ${plural(down, "node")} down` : "";
  const advice = hasJournal() ? "Click the line, or type @16:44:10, to go back." : moments.length ? "Click a snapshot to go back." : "";
  setText($("clock"), from && to ? `${dateTime(from.ms)} → ${dateTime(to.ms)}` : to ? `${dateTime(to.ms)}, ${ago(to)}` : clock(now()));
  setText($("hint"), `${advice} \u2002${KEY}`);
  $("live").disabled = !to;
  $("live").classList.toggle("bad", Boolean(trouble));
  setText($("live"), to ? "Back to now" : trouble || "● Live");
  setText($("compare"), from ? "End comparison" : "Compare");
  $("compare").disabled = !from && !hasJournal() && moments.length < 2;
  $("compare").title = $("compare").disabled ? journal.problem || "There have to be two snapshots, or a journal" : "";
  tellPlace($("line"), to, to ? `${clock(to.ms)}, ${ago(to)}` : "now");
  $("before").hidden = !from;
  if (from) {
    tellPlace($("before"), from, `${clock(from.ms)}, ${ago(from)}`);
    $("before").style.left = `${Math.max(EDGE, placeOf(from.ms)) - 12}px`;
  }
}

export const drawTime = () => { drawLine(); drawClock(); };

/* ---- going somewhere ---- */

/** What usually changes, changes in about as much time before `from`. @param {Moment} from @param {Moment} to */
function usualOf(from, to) {
  const ms = from.ms - (to.ms - from.ms), earlier = moments.filter((one) => one.ms < from.ms);
  return hasJournal() && ms >= journal.start_ms ? momentAt(ms) : earlier.toSorted((a, b) => Math.abs(a.ms - ms) - Math.abs(b.ms - ms))[0] ?? null;
}

/** Let the page show what the handles say. */
function follow() {
  clearTimeout(resting);
  let { to, from } = aim;
  if (from && to && from.ms > to.ms)
    [from, to] = [to, from];
  Object.assign(aim, { to, from });
  until = to ? until || now() : 0;
  if (to?.file !== grid.moment?.file || from?.file !== grid.base?.file) {
    document.documentElement.toggleAttribute("data-past", to !== null);
    setMoments(to, from, from && to ? usualOf(from, to) : null);
  }
  drawTime();
}

/** Move a handle. The page follows at once, or when it has rested.
 *  @param {Moment | null | undefined} moment @param {boolean} [at_once] @param {boolean} [before] the one to compare with */
function go(moment, at_once = true, before = false) {
  if (before)
    aim.from = moment ?? aim.from;
  else if (moment || !aim.from)
    aim.to = moment ?? null;
  until = aim.to ? until || now() : 0;
  drawTime();
  clearTimeout(resting);
  if (at_once)
    follow();
  else
    resting = setTimeout(follow, REST_MS);
}

/** Back to now, and no comparison. */
export function goToNow() {
  aim.from = null;
  go(null);
}
/** Show a snapshot. @param {Moment} moment */
export const goToMoment = (moment) => { aim.from = null; go(moment); };

/** A moment that the journals may have. @param {number} ms @returns {Moment} */
const momentAt = (ms) => ({ file: `@${(ms / 1000).toFixed(1)}`, round: 0, ms });

/** Returns the moment nearest to a time among those that the journals have. Its name is rounded to 0.1 s. @param {number} ms */
const journalMoment = (ms) => momentAt(Math.max(journal.start_ms + 100, Math.min(now() - 1000, ms)));

/** What is meant by a place of the line: now at its end, a snapshot near it, or the moment itself, if there are journals. @param {number} x
 *  @param {Moment | null} otherwise */
function meant(x, otherwise) {
  const by = moments.toSorted((a, b) => Math.abs(placeOf(a.ms) - x) - Math.abs(placeOf(b.ms) - x))[0], reach = hasJournal() ? NEAR : REACH;
  const to_now = aim.from ? Infinity : Math.abs(placeOf(now()) - x);
  if (by && Math.abs(placeOf(by.ms) - x) < Math.min(to_now, reach))
    return by;
  if (to_now < (hasJournal() ? NEAR : REACH))
    return null;
  const share = Math.max(0, Math.min(1, (x - EDGE) / (line().clientWidth - 2 * EDGE)));
  return hasJournal() ? journalMoment(end() - (1 - share) * hours * 3600000) : otherwise;
}

/** Parses "-5min", "16:44:10" or "2026-02-03T16:44:10+01:00". Returns ms since 1970, or NaN. @param {string} text */
function parseTime(text) {
  const ago = /^-(\d+) ?(s|min|h|d)$/.exec(text), clock_time = /^([01]?\d|2[0-3]):([0-5]\d)(?::([0-5]\d))?$/.exec(text);
  const units = { s: 1000, min: 60000, h: 3600000, d: DAY_MS }, then = new Date(now());
  if (ago)
    return now() - Number(ago[1]) * units[/** @type {keyof typeof units} */ (ago[2])];
  if (!clock_time)
    return /^\d{4}-\d\d-\d\d[T ]\d\d:\d\d/.test(text) ? Date.parse(text.replace(" ", "T")) : NaN;
  then.setHours(Number(clock_time[1]), Number(clock_time[2]), Number(clock_time[3] ?? 0), 0);
  return then.getTime() > now() ? then.setDate(then.getDate() - 1) : then.getTime();
}

/** Shows the grid as it was at a time, or "now". Returns false if the text is not a past time. @param {string} text */
export function goTo(text) {
  const ms = parseTime(text), is_past = ms > 0 && ms <= now();
  if (text === "now")
    goToNow();
  else if (is_past)
    go(momentAt(ms));
  return text === "now" || is_past;
}

/** Keys move a handle by seconds where there are journals, else from snapshot to snapshot. @param {KeyboardEvent} event @param {boolean} before */
function onKey(event, before) {
  const way = { ArrowLeft: -1, ArrowDown: -1, ArrowRight: 1, ArrowUp: 1, PageUp: -10, PageDown: 10 }[event.key], at = before ? aim.from : aim.to;
  const ms = at?.ms ?? now();
  if (event.key === "End" && !before)
    goToNow();
  else if (way && hasJournal()) {
    const next = ms + way * (Math.abs(way) > 1 || event.shiftKey ? 60000 : 1000);
    go(next < now() - 500 ? journalMoment(next) : aim.from ? at : null, false, before);
  } else if (way) {
    const earlier = moments.filter((one) => one.ms < ms), later = moments.filter((one) => one.ms > ms), far = Math.abs(way) > 1 ? 5 : 1;
    go(way < 0 ? earlier.at(-far) ?? moments[0] : later[far - 1] ?? (aim.from ? at : null), false, before); // behind the last one is now
  } else
    return;
  event.preventDefault();
}

/** Begin with the last snapshot before what is shown, or with a minute. */
function compare() {
  if (aim.from) {
    aim.from = null;
    follow();
    return;
  }
  const to = aim.to ?? (hasJournal() ? momentAt(now() - 1000) : moments.at(-1)), from = to && moments.findLast((one) => one.ms < to.ms);
  if (!to)
    return;
  aim.to = to;
  aim.from = from ?? (hasJournal() ? journalMoment(to.ms - COMPARED_MS) : moments.find((one) => one.ms > to.ms) ?? null);
  follow();
  timeCalls.compared();
}

/** Fetches the list of snapshots. The nodes send it newest first, by round. */
export async function look() {
  try {
    const { items } = await list("snapshots", {}, true), valid = items.filter((/** @type {any} */ one) => one.sound), damaged = items.length - valid.length;
    const problem = damaged ? `▲ ${plural(damaged, "damaged file")} not shown: see mcomp snapshot list.` : "";
    Object.assign(snapshots, { is_known: true, problem: problem || (journal.problem && `Some may be missing: ${journal.problem}`), newest_first: valid.map(
      (/** @type {any} */ one) => ({ file: one.file, round: one.round, bytes: one.bytes, ms: Number(one.header.cut_utc_ns_str) / 1e6 })) });
  } catch (error) {
    Object.assign(snapshots, { is_known: false, problem: `They cannot be listed: ${messageOf(error)}`, newest_first: [] });
  }
  moments = snapshots.newest_first.toSorted((a, b) => a.ms - b.ms);
  grid.newest_round = snapshots.newest_first[0]?.round ?? 0;
  drawTime();
}

function followPointer() {
  const canvas = line();
  let is_down = false, moves_before = false;
  const place = (/** @type {PointerEvent} */ event) => event.clientX - canvas.getBoundingClientRect().left;
  const follows = (/** @type {PointerEvent} */ event) => {
    go(meant(place(event), moves_before ? aim.from : aim.to), false, moves_before);
  };
  canvas.addEventListener("pointerdown", (event) => {
    const { from, to } = aim, x = place(event);
    is_down = true;
    moves_before = Boolean(from && to && Math.abs(placeOf(from.ms) - x) < Math.abs(placeOf(to.ms) - x));
    canvas.setPointerCapture(event.pointerId);
    follows(event);
  });
  canvas.addEventListener("pointermove", (event) => { if (is_down) follows(event); });
  canvas.addEventListener("pointerup", () => { is_down = false; follow(); });
  canvas.addEventListener("pointercancel", () => { is_down = false; });
}

/** @param {() => void} changed */
function makeHours(changed) {
  /** @param {number} value @param {any} button */
  const choose = (value, button) => {
    hours = value;
    for (const other of $("hours").children)
      other.setAttribute("aria-checked", String(other === button));
    changed();
    drawTime();
  };
  $("hours").append(...HOURS.map((value) => el("button", { type: "button", role: "radio", ariaChecked: String(value === hours),
    onclick: (/** @type {any} */ event) => { choose(value, event.currentTarget); } },
  value < 1 ? `${Math.round(value * 60)} min` : value < 24 ? `${value} h` : `${value / 24} d`)));
}

export function openTime() {
  followPointer();
  makeHours(followHistory(() => end() - hours * 3600000, drawTime));
  line().addEventListener("keydown", (event) => { onKey(event, false); });
  $("before").addEventListener("keydown", (/** @type {KeyboardEvent} */ event) => { onKey(event, true); });
  $("live").onclick = goToNow;
  $("compare").onclick = compare;
  new ResizeObserver(drawTime).observe(line());
  listen(drawTime);
  repeat("snapshots", async () => {
    await look();
    return snapshots.is_known ? 10000 : 4000;
  });
}
