// SPDX-License-Identifier: Apache-2.0
/** Snapshots: take, download and restore them, or bring back one region as it was. */
import { change, grid, list, now, setProblem } from "./grid.js";
import { $, READ_ONLY, bytes, dateTime, el, fill, messageOf, setText, span, visible, wholeName } from "./text.js";
import { goToMoment, goToNow, look, snapshots } from "./time.js";

const ALIVE_MS = 60000, LOSSES = 8;

/** @typedef {import("./grid.js").Moment} Moment */

/* ---- taking and keeping ---- */

/** Run something that takes a while, with its state in the button. @param {any} button @param {string} meanwhile @param {() => Promise<void>} work */
async function runFor(button, meanwhile, work) {
  const { textContent } = button;
  button.disabled = true;
  button.textContent = meanwhile;
  setProblem("action", "");
  try {
    await work();
  } catch (error) {
    setProblem("action", `${textContent}: ${messageOf(error)}`);
  }
  button.textContent = textContent;
  button.disabled = false;
}

/** @param {any} button */
const take = (button) => runFor(button, "Taking a snapshot …", async () => {
  await change("snapshot");
  await look();
  $("say").textContent = "The snapshot is taken.";
});

/** For phones, where there is no room for it beside the clock. */
export const takeButton = () => el("p", { className: "narrow" }, el("button", { type: "button", className: "do", disabled: !grid.write,
  title: grid.write ? "" : READ_ONLY, onclick: (/** @type {any} */ event) => { void take(event.currentTarget); } }, "Take a snapshot"));

/** The file comes by an address that is good once. @param {any} button @param {Moment} moment */
const download = (button, moment) => runFor(button, "Fetching …", async () => {
  const { path } = (await list("ticket", { at: moment.file }, true)).items;
  el("a", { href: `.${path}`, download: "" }).click();
});

/* ---- restoring ---- */

/** What was written since then. @param {Moment} moment @returns {Promise<{name: string, text: string}[]>} */
async function findLosses(moment) {
  const losses = (/** @type {{name: string, pages: number}[]} */ regions, /** @type {number} */ outside_bytes) => [
    ...regions.toSorted((a, b) => b.pages - a.pages).map(({ name, pages }) => ({ name, text: bytes(pages * 4096) })),
    ...(outside_bytes ? [{ name: "outside of regions", text: bytes(outside_bytes) }] : [])];
  if (moment.round) {
    const { regions, unnamed_pages } = (await list("written", { since: String(moment.round) }, true)).items;
    return losses(regions, unnamed_pages * 4096);
  }
  const recent = `@${(now() / 1000 - 1).toFixed(1)}`, { regions, unnamed_bytes } = (await list("changes", { from: moment.file, to: recent }, true)).items;
  return losses(regions, unnamed_bytes);
}

/** @param {any} parts @param {Moment} moment @param {string | undefined} region */
async function tellLosses(parts, moment, region) {
  try {
    const all = await findLosses(moment), losses = region ? all.filter(({ name }) => wholeName(name) === region) : all;
    setText(parts.lost, losses.length ? "Pages that were written to since then, and would be lost:" : "Nothing was written to it since then.");
    fill(parts.losses, ["Region", ">Written since"], losses.slice(0, LOSSES).map(({ name, text }) => ({ key: name, cells: [visible(name), text] })));
    if (losses.length > LOSSES)
      setText(parts.more, `and ${losses.length - LOSSES} more regions`);
  } catch (error) {
    setText(parts.lost, `It is not known what was written since then: ${messageOf(error)}`);
  }
}

/** Ask, and do it. @param {Moment} moment @param {string} [region] only this one */
export function askRestore(moment, region) {
  /** @type {any} */
  const parts = {}, then = dateTime(moment.ms), ago = span((now() - moment.ms) / 1000);
  let is_running = false;
  const restore = async () => {
    const { ownerDocument } = parts.yes;
    is_running = parts.yes.disabled = parts.no.disabled = parts.first.disabled = true;
    try {
      if (parts.first.checked) {
        setText(parts.state, "Taking a snapshot of now …");
        await change("snapshot");
      }
      setText(parts.state, "Restoring …");
      await change(region ? "restore-region" : "restore", { at: moment.file, ...(region ? { name: region } : {}) });
      is_running = false;
      parts.box.close();
      goToNow();
      ownerDocument.getElementById("say").textContent = `${region ?? "The grid"} is as it was at ${then}.`;
      await look();
    } catch (error) {
      setText(parts.state, `▲ ${messageOf(error)}`);
      is_running = parts.yes.disabled = parts.no.disabled = parts.first.disabled = false;
    }
  };
  parts.box = el("dialog", { ariaLabel: "Restore", oncancel: (/** @type {Event} */ event) => { if (is_running) event.preventDefault(); } },
    el("h2", {}, region ? `Bring ${visible(region)} back as it was at ${then}?` : `Bring the whole grid back as it was at ${then}?`),
    el("p", {}, region ? `What any program has written to it in the last ${ago} is lost. All else stays as it is.` :
      `What any program has written to any of the ${bytes(grid.total)} in the last ${ago} is lost. Until it is done, the nodes answer no other requests.`),
    (parts.lost = el("p", { className: "muted" }, "Looking for what was written since then …")), (parts.losses = el("table", { ariaLabel: "Would be lost" })),
    (parts.more = el("p", { className: "muted" })),
    el("label", {}, (parts.first = el("input", { type: "checkbox", checked: true })), " First take a snapshot of now, so that I can come back"),
    (parts.state = el("p", { role: "status" })),
    el("div", { className: "answers" },
      (parts.no = el("button", { type: "button", className: "do", autofocus: true, onclick: () => { parts.box.close(); } }, "Cancel")),
      (parts.yes = el("button", { type: "button", className: "do danger", onclick: restore }, region ? "Bring it back" : "Bring all back"))));
  const alive = setInterval(() => { void list("regions", { at: moment.file }, true).catch(() => {}); }, ALIVE_MS); // a new snapshot may end the oldest one
  parts.box.addEventListener("close", () => { clearInterval(alive); parts.box.remove(); });
  document.body.append(parts.box);
  parts.box.showModal();
  void tellLosses(parts, moment, region);
}

/* ---- where they are ---- */

/** Buttons beside the clock, for the moment that is shown. */
export function drawActions() {
  const { moment, base } = grid;
  $("take").hidden = moment !== null;
  $("download").hidden = $("restore").hidden = moment === null || base !== null;
  for (const name of ["take", "restore"]) {
    $(name).disabled = !grid.write;
    $(name).title = grid.write ? "" : READ_ONLY;
  }
}

export function openSnapshots() {
  $("take").onclick = () => take($("take"));
  $("download").onclick = () => (grid.moment ? download($("download"), grid.moment) : undefined);
  $("restore").onclick = () => { if (grid.moment) askRestore(grid.moment); };
  drawActions();
}

/** @param {any} table @param {any} caption @param {any} remark for the reason why the list is unknown or incomplete */
export function fillSnapshots(table, caption, remark) {
  const { newest_first: all, is_known, problem } = snapshots;
  setText(caption, !is_known ? "unknown" : all.length ? `${all.length}, the newest first` : problem ? "none found" : "none yet");
  setText(remark, problem);
  fill(table, all.length ? ["Taken", ">Size", "", ""] : [], all.map((moment) => ({ key: moment.file, cells: [
    { text: new Date(moment.ms).toLocaleString([], { dateStyle: "short", timeStyle: "medium" }), go: () => { goToMoment(moment); } }, bytes(moment.bytes ?? 0),
    { text: "Download", go: (/** @type {any} */ event) => { void download(event.currentTarget, moment); } },
    { text: "Restore", disabled: !grid.write, title: grid.write ? "" : READ_ONLY, go: () => { askRestore(moment); } }] })));
}
