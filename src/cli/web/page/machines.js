// SPDX-License-Identifier: Apache-2.0
/** The top of the Overview tab: tiles for machines, memory and the last snapshot, and the table of machines. */
import {grid, isLive, now} from "./grid.js";
import {bytes, el, escapeText, fillTable, formatSeconds, momentTime, setShare, setText} from "./text.js";
import {snapshots} from "./time.js";

const NEARLY_FULL = 0.8,
    FULL = 0.95;
/** @type {Record<string, string>} */
const TONES = {up: "ok", degraded: "bad", down: "bad", joining: "hint"};

/** @typedef {{text: string, note?: string, tone?: string, share?: number}} Figure */

/** Describes the use of some memory or disk. @param {number | null} free @param {number | null} total @returns {Figure} */
function describeSpace(free, total) {
    if (free === null || !total) return {text: "–"};
    const share = 1 - free / total;
    return {
        text: `${bytes(free)} free of ${bytes(total)}`,
        share,
        tone: share >= FULL ? "bad" : share >= NEARLY_FULL ? "hint" : "",
    };
}

/** @returns {Figure | null} */
function describeMachines() {
    if (!grid.view) return null;
    const {machines, health} = grid.view,
        countIn = (/** @type {string} */ state) =>
            machines.filter((/** @type {any} */ one) => one.state === state).length;
    const states = ["up", "degraded", "down", "joining", "unknown"].filter(countIn);
    return {
        text: states.map((state) => `${countIn(state)} ${state}`).join(", "),
        tone: states.some((state) => TONES[state] === "bad") ? "bad" : "",
        note:
            health.can_lose_machine === null
                ? ""
                : `The grid ${health.can_lose_machine ? "can" : "cannot afford to"} lose a machine.`,
    };
}

/** @returns {Figure | null} */
function describeMemory() {
    const {memory_bytes: total, memory_used_bytes: used, memory_free_bytes: free = null} = grid.view ?? {};
    if (free === null) return null;
    return {...describeSpace(free, total), text: `${bytes(free)} free`, note: `${bytes(used)} of ${bytes(total)} used`};
}

/** @returns {Figure | null} */
function describeSnapshot() {
    const [newest] = snapshots.newest_first,
        error = grid.seconds.at(-1).snapshot?.last_error;
    if (!newest && (!snapshots.is_known || snapshots.problem)) return null;
    const text = newest ? `${formatSeconds((now() - newest.ms) / 1000)} ago` : "none yet";
    if (error) return {text, tone: "hint", note: `The last attempt failed: ${escapeText(error, 1000)}`};
    if (newest?.is_abandoned)
        return {text: "abandoned", tone: "hint", note: "Its data was replaced by a restore or reset: take a new one"};
    return {text, note: newest && `${momentTime(newest)}, ${bytes(newest.bytes ?? 0)}`};
}

/** @param {string} label @param {() => Figure | null} describe returns null if the figure is unknown */
function createTile(label, describe) {
    const value = el("b"),
        remark = el("p");
    const draw = () => {
        const {text, note = "", tone = "", share} = (isLive() && describe()) || {text: "unknown"};
        setText(value, text);
        setText(remark, note);
        setShare(remark, share);
        remark.title = note;
        value.dataset.tone = remark.dataset.tone = tone;
    };
    return {
        node: el("div", {className: "card tile"}, el("span", {className: "muted small"}, label), value, remark),
        draw,
    };
}

export const createTiles = () => [
    createTile("Machines", describeMachines),
    createTile("Memory", describeMemory),
    createTile("Last snapshot", describeSnapshot),
];

/** @param {number[] | null} nodes */
const listNodes = (nodes) => (nodes?.length ? `${nodes.length > 1 ? "nodes" : "node"} ${nodes.join(", ")}` : "–");

/** @param {any} machine */
const isWell = ({state, problem}) => state === "up" && !problem;

/** Returns the cells that follow a machine's name. @param {any} machine */
function machineCells(machine) {
    if (!isLive()) return ["unknown", "–", "–", "–", "–", "–"];
    const {state, problem, memory_used_bytes: used, memory_free_bytes: free} = machine;
    return [
        {
            text: `${isWell(machine) ? "●" : "▲"} ${state}${problem && problem !== state ? `: ${escapeText(problem)}` : ""}`,
            tone: state === "up" && problem ? "hint" : TONES[state],
        },
        listNodes(machine.serves),
        listNodes(machine.copies),
        describeSpace(free, used + free),
        describeSpace(machine.disk_free_bytes, machine.disk_bytes),
        escapeText(machine.version ?? "–"),
    ];
}

/** Draws a row for each machine, troubled ones first. @param {any} table */
export function drawMachines(table) {
    const /** @type {any[]} */ machines = grid.view?.machines ?? [];
    fillTable(
        table,
        ["Machine", "State", "Serves", "Has a copy of", "Memory, with copies", "Disk", ">Version"],
        machines
            .toSorted((a, b) => Number(isWell(a)) - Number(isWell(b)))
            .map((machine) => ({key: machine.host, cells: [escapeText(machine.host), ...machineCells(machine)]})),
    );
}
