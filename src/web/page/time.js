// SPDX-License-Identifier: Apache-2.0
/** The line of time: back to a snapshot, or to any second that the journals have, and the whole page shows the grid as it was. A second handle compares. */
import { grid, list, repeat, setMoments } from "./grid.js";
import { $, clock, el, span, visible } from "./text.js";

const HINT = "◆ snapshot: click one to see the grid as it was", HINT_JOURNAL = "Click the line, or type @16:44:10, to see the grid as it was. ◆ snapshot";
const HOURS = [1 / 6, 1, 6, 24, 168], EDGE = 16, REACH = 160, NEAR = 8, DAY_MS = 86400000, REST_MS = 250, COMPARED_MS = 60000;
const NICE_MS = [60, 300, 600, 1800, 3600, 10800, 21600, 43200, 86400].map((seconds) => seconds * 1000);

/** @typedef {import("./grid.js").Moment} Moment */
/** @type {Moment[]} snapshots that the nodes have, the oldest first */
let moments = [];
let hours = 1, until = 0; // 0: now; else the line stands still while the past is shown
let has_journal = false; // then each second can be shown

/** Where the handles are. The page follows when they rest: each moment costs a file. `to` null: now. `from`: what it is compared with.
 *  @type {{to: Moment | null, from: Moment | null}} */
const aim = { to: null, from: null };
/** @type {any} */
let resting = null;

export const timeCalls = { compared: () => {} };
/** The snapshots, for their list. */
export const snapshots = () => moments;

const line = () => /** @type {HTMLCanvasElement} */ ($("line"));
const end = () => until || Date.now();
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
  context.fillStyle = css(moment ? "accent" : "ok");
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
  const values = { "aria-valuetext": text, "aria-valuemin": "0", "aria-valuemax": String(has_journal ? hours * 3600 : moments.length),
    "aria-valuenow": String(has_journal ? Math.max(0, Math.round(hours * 3600 - (end() - (moment?.ms ?? end())) / 1000)) :
      moment ? Math.max(0, moments.findIndex((one) => one.file === moment.file)) : moments.length) };
  for (const [name, value] of Object.entries(values)) {
    if (handle.getAttribute(name) !== value)
      handle.setAttribute(name, value);
  }
}

function drawClock() {
  const { to, from } = aim, now = Date.now(), ago = (/** @type {Moment} */ moment) => `${span((now - moment.ms) / 1000)} ago`;
  const text = from && to ? `${clock(from.ms)} → ${clock(to.ms)}` : to ? `${new Date(to.ms).toLocaleString()}, ${ago(to)}` : clock(now);
  $("clock").textContent = text;
  $("live").disabled = !to;
  $("live").textContent = to ? "Back to now" : "● Live";
  $("compare").textContent = from ? "End comparison" : "Compare";
  $("compare").disabled = !from && !has_journal && moments.length < 2;
  $("compare").title = $("compare").disabled ? "There have to be two snapshots, or a journal" : "";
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
  return has_journal ? momentAt(ms) : earlier.toSorted((a, b) => Math.abs(a.ms - ms) - Math.abs(b.ms - ms))[0] ?? null;
}

/** Let the page show what the handles say. */
function follow() {
  clearTimeout(resting);
  let { to, from } = aim;
  if (from && to && from.ms > to.ms)
    [from, to] = [to, from];
  Object.assign(aim, { to, from });
  until = to ? until || Date.now() : 0;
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
  until = aim.to ? until || Date.now() : 0;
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

/** What is meant by a place of the line: now at its end, a snapshot near it, or the moment itself, if there are journals. @param {number} x
 *  @param {Moment | null} otherwise */
function meant(x, otherwise) {
  const by = moments.toSorted((a, b) => Math.abs(placeOf(a.ms) - x) - Math.abs(placeOf(b.ms) - x))[0], reach = has_journal ? NEAR : REACH;
  const to_now = aim.from ? Infinity : Math.abs(placeOf(Date.now()) - x);
  if (by && Math.abs(placeOf(by.ms) - x) < Math.min(to_now, reach))
    return by;
  if (to_now < (has_journal ? NEAR : REACH))
    return null;
  const share = Math.max(0, Math.min(1, (x - EDGE) / (line().clientWidth - 2 * EDGE)));
  return has_journal ? momentAt(Math.min(Date.now() - 1000, end() - (1 - share) * hours * 3600000)) : otherwise;
}

/** Show the grid as it was at "-5min", "16:44" or "16:44:10". False: that is no time. @param {string} text */
export function goTo(text) {
  const ago = /^-(\d+) ?(s|min|h)$/.exec(text), clock_time = /^([01]?\d|2[0-3]):([0-5]\d)(?::([0-5]\d))?$/.exec(text);
  const units = { s: 1000, min: 60000, h: 3600000 };
  if (ago)
    go(momentAt(Date.now() - Number(ago[1]) * units[/** @type {keyof typeof units} */ (ago[2])]));
  if (clock_time) {
    const then = new Date();
    then.setHours(Number(clock_time[1]), Number(clock_time[2]), Number(clock_time[3] ?? 0), 0);
    go(momentAt(then.getTime() - (then.getTime() > Date.now() ? DAY_MS : 0)));
  }
  return Boolean(ago ?? clock_time);
}

/** Keys move a handle by seconds where there are journals, else from snapshot to snapshot. @param {KeyboardEvent} event @param {boolean} before */
function onKey(event, before) {
  const way = { ArrowLeft: -1, ArrowDown: -1, ArrowRight: 1, ArrowUp: 1, PageUp: -10, PageDown: 10 }[event.key], at = before ? aim.from : aim.to;
  const ms = at?.ms ?? Date.now();
  if (event.key === "End" && !before)
    goToNow();
  else if (way && has_journal) {
    const next = ms + way * (Math.abs(way) > 1 || event.shiftKey ? 60000 : 1000);
    go(next < Date.now() - 500 ? momentAt(next) : aim.from ? at : null, false, before);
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
  const to = aim.to ?? (has_journal ? momentAt(Date.now() - 1000) : moments.at(-1)), from = to && moments.findLast((one) => one.ms < to.ms);
  if (!to)
    return;
  aim.to = to;
  aim.from = from ?? (has_journal ? momentAt(to.ms - COMPARED_MS) : moments.find((one) => one.ms > to.ms) ?? null);
  follow();
  timeCalls.compared();
}

/** Ask which snapshots there are. */
export async function look() {
  const { items } = await list("snapshots", {}, true);
  moments = items.filter((/** @type {any} */ one) => one.sound).map((/** @type {any} */ one) => (
    { file: one.file, round: one.round, bytes: one.bytes, ms: Number(one.header.cut_utc_ns_str) / 1e6 })).sort(
    (/** @type {Moment} */ a, /** @type {Moment} */ b) => a.ms - b.ms);
  grid.newest_round = moments.at(-1)?.round ?? 0;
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

function makeHours() {
  /** @param {number} value @param {any} button */
  const choose = (value, button) => {
    hours = value;
    for (const other of $("hours").children)
      other.setAttribute("aria-checked", String(other === button));
    drawTime();
  };
  $("hours").append(...HOURS.map((value) => el("button", { type: "button", role: "radio", ariaChecked: String(value === hours),
    onclick: (/** @type {any} */ event) => { choose(value, event.currentTarget); } },
  value < 1 ? `${Math.round(value * 60)} min` : value < 24 ? `${value} h` : `${value / 24} d`)));
}

export function openTime() {
  followPointer();
  makeHours();
  line().addEventListener("keydown", (event) => { onKey(event, false); });
  $("before").addEventListener("keydown", (/** @type {KeyboardEvent} */ event) => { onKey(event, true); });
  $("live").onclick = goToNow;
  $("compare").onclick = compare;
  new ResizeObserver(drawTime).observe(line());
  setInterval(drawClock, 1000);
  void repeat(async () => {
    try {
      await look();
      const { items } = await list("status", {}, true);
      has_journal = items.every((/** @type {any} */ node) => node.journal === "whole");
      $("hint").textContent = has_journal ? HINT_JOURNAL : HINT;
    } catch (error) { // a grid need not have snapshots
      $("hint").textContent = visible(/** @type {Error} */ (error).message);
    }
    return 10000;
  });
}
