// SPDX-License-Identifier: Apache-2.0
/** The Overview tab: health, machines, load, findings, nodes, events and snapshots. It always describes the present. */
import {grid, isLive, fetchJson} from "./grid.js";
import {drawFindings, drawVerdict} from "./health.js";
import {listEvents} from "./history.js";
import {createTiles, drawMachines} from "./machines.js";
import {fillSnapshots, snapshotButton} from "./snapshots.js";
import {
    bytes,
    count,
    dateTime,
    formatNanoseconds,
    el,
    fillTable,
    heading,
    setText,
    formatSeconds,
    table,
    escapeText,
} from "./text.js";

const SVG = "http://www.w3.org/2000/svg",
    NODES = 20,
    EVENTS = 10;

/** Sums a field of one sample over all nodes. @param {any} second @param {string} field */
const total = (second, field) =>
    second.nodes.reduce((/** @type {number} */ sum, /** @type {any} */ node) => sum + (node[field] || 0), 0);
/** @param {number} n */
const byteRate = (n) => `${bytes(n)}/s`;
const CHARTS = [
    {
        name: "Operations",
        of: (/** @type {any} */ second) => total(second, "operations_per_s"),
        text: (/** @type {number} */ n) => `${count(n)}/s`,
    },
    {
        name: "Latency p99",
        of: (/** @type {any} */ second) => second.p99_ns,
        text: (/** @type {number} */ ns) => (ns ? formatNanoseconds(ns) : "–"),
    }, // 0 means that there were no requests
    {
        name: "Network, into the grid",
        of: (/** @type {any} */ second) => total(second, "bytes_in_per_s"),
        text: byteRate,
    },
    {name: "Network, out of it", of: (/** @type {any} */ second) => total(second, "bytes_out_per_s"), text: byteRate},
];
/** Columns that are shown only if the grid uses the feature. */
const OPTIONAL = [
    {name: "Copies", field: "copies"},
    {name: "Journal", field: "journal"},
    {name: "Disks", field: "disks"},
];

/** Returns true if the user lacks the right to see the nodes' counters, which are then zero. */
const lacksMonitorRight = () => Boolean(grid.seconds.at(-1)?.nodes.some((/** @type {any} */ node) => node.partial));

/** Creates one of the load charts. @param {typeof CHARTS[number]} kind */
function createChart({name, of, text}) {
    const svg = document.createElementNS(SVG, "svg"),
        area = document.createElementNS(SVG, "path"),
        line = document.createElementNS(SVG, "path");
    svg.setAttribute("viewBox", "0 0 100 44");
    svg.setAttribute("preserveAspectRatio", "none");
    svg.setAttribute("aria-hidden", "true");
    area.setAttribute("class", "area");
    line.setAttribute("class", "line");
    svg.append(area, line);
    const value = el("b"),
        highest = el("p");
    const draw = () => {
        const values = grid.seconds.map(of),
            most = Math.max(...values, 1e-9),
            last = values.length - 1;
        const step = 100 / Math.max(59, last),
            x = (/** @type {number} */ i) => (100 - (last - i) * step).toFixed(2);
        const points = lacksMonitorRight()
            ? ""
            : values.map((n, i) => `${x(i)} ${(43 - (n / most) * 41).toFixed(2)}`).join("L");
        const is_known =
            isLive() &&
            grid.seconds[last].nodes.some((/** @type {any} */ node) => node.state === "up" && !node.partial);
        line.setAttribute("d", points ? `M${points}` : "");
        area.setAttribute("d", points ? `M${x(0)} 44L${points}L100 44Z` : "");
        setText(value, is_known ? text(values[last]) : "–");
        setText(highest, points ? `highest ${text(most < 1e-6 ? 0 : most)}` : "");
    };
    return {
        node: el("div", {className: "chart"}, el("span", {className: "muted small"}, name), value, svg, highest),
        draw,
    };
}

/** Draws the table of nodes.
 *  @param {any} nodes_table
 *  @param {any} caption
 *  @param {any[]} statuses what `mcomp status` reports for each node
 *  @param {import("./data.js").Navigation} navigation */
function drawNodes(nodes_table, caption, statuses, navigation) {
    const optional = OPTIONAL.filter(({field}) => statuses.some((status) => field in status)),
        all = grid.seconds.at(-1)?.nodes ?? [];
    const isUp = (/** @type {any} */ node) => node.state === "up",
        up = all.filter(isUp),
        down = all.filter((/** @type {any} */ node) => !isUp(node));
    const busiest = up
        .toSorted((/** @type {any} */ a, /** @type {any} */ b) => b.operations_per_s - a.operations_per_s)
        .slice(0, NODES);
    const nodes =
        up.length > NODES
            ? [...down, ...busiest]
            : all.toSorted((/** @type {any} */ a, /** @type {any} */ b) => Number(isUp(a)) - Number(isUp(b)));
    setText(
        caption,
        isLive()
            ? `${up.length} of ${grid.nodes} served${up.length > NODES ? `; the busiest ${NODES} of those` : ""}`
            : "unknown",
    );
    const heads = ["Node", ">Operations", ">p99", ">Connections", ...optional.map(({name}) => `>${name}`)];
    fillTable(
        nodes_table,
        heads,
        nodes.map((/** @type {any} */ node) => {
            const status = statuses[node.node],
                state = status?.state === "lost" && !isUp(node) ? "lost its memory" : node.state;
            const is_up = isLive() && isUp(node),
                load =
                    is_up && !node.partial
                        ? [
                              `${count(node.operations_per_s)}/s`,
                              node.p99_ns ? formatNanoseconds(node.p99_ns) : "–",
                              count(node.connections),
                          ]
                        : [is_up ? "up" : isLive() ? `▲ ${state}` : "unknown", "–", "–"];
            const values = [
                ...load,
                ...optional.map(({field}) => (is_up ? escapeText(String(status?.[field] ?? "–")) : "–")),
            ];
            const go = () => {
                navigation.showOnMap(node.node * grid.node_bytes, (node.node + 1) * grid.node_bytes);
            };
            return {key: String(node.node), cells: [{text: `node ${node.node}`, go}, ...values]};
        }),
    );
}

/** Lists the running migrations, and the added nodes that have not joined. @param {any} box @param {any[]} statuses */
function drawGrowth(box, statuses) {
    const lines = (isLive() ? statuses : []).flatMap(({node, state, join_text, migration}) => {
        const running = migration?.running;
        if (state === "joining") return [`node ${node} has not joined: ${escapeText(join_text, 600)}`];
        if (!running) return [];
        const percent = Math.floor((100 * running.copied_bytes) / Math.max(1, running.total_bytes));
        return [
            `node ${node} is migrating ${running.split ? "a part of " : ""}${escapeText(running.region)} ${
                running.node === node ? "within the node" : `to node ${running.node}`
            }: ${percent} % of ${bytes(running.total_bytes)}`,
        ];
    });
    if (box.drawn !== lines.join())
        box.replaceChildren(...lines.map((line) => el("p", {className: "muted small"}, line)));
    box.drawn = lines.join();
}

/** Lists the timeline's events in a table. @param {any} events_table @param {any} caption */
function drawEvents(events_table, caption) {
    const all = listEvents();
    setText(caption, all.length > EVENTS ? `the newest ${EVENTS} of ${all.length}` : "");
    fillTable(
        events_table,
        ["Time", "Event", ">For"],
        all
            .slice(0, EVENTS)
            .map((event, i) => ({
                key: String(i),
                cells: [
                    dateTime(event.from_ms),
                    `${event.is_outage ? "▲ " : ""}${escapeText(event.text)}`,
                    event.is_outage ? formatSeconds((event.to_ms - event.from_ms) / 1000) : "",
                ],
            })),
    );
}

/** @param {...any} children */
const card = (...children) => el("section", {className: "card"}, ...children);

/** Creates the Overview tab. @param {import("./data.js").Navigation} navigation @returns {import("./text.js").View} */
export function createOverviewTab(navigation) {
    const [checked, minutes, up, newest, taken] = Array.from({length: 5}, () => el("span"));
    const findings = el("div"),
        verdict = el("section", {role: "status"}),
        tiles = createTiles(),
        machines = table("Machines"),
        charts = CHARTS.map(createChart),
        nodes = table("Nodes"),
        events = table("Events"),
        snapshots = table("Snapshots");
    const growth = el("div"),
        snapshots_problem = el("p", {className: "muted small"}),
        suffix = grid.moment ? ", now" : "";
    let /** @type {any[]} */ statuses = [];
    const draw = () => {
        drawFindings(findings, checked);
        drawVerdict(verdict);
        drawMachines(machines);
        for (const figure of [...tiles, ...charts]) figure.draw();
        drawNodes(nodes, up, statuses, navigation);
        drawGrowth(growth, statuses);
        drawEvents(events, newest);
        fillSnapshots(snapshots, taken, snapshots_problem);
        setText(
            minutes,
            lacksMonitorRight() ? "not shown: needs the right monitor" : `${Math.ceil(grid.seconds.length / 60)} min`,
        );
    };
    return {
        nodes: [
            grid.moment &&
                el("p", {className: "muted"}, "The overview shows the present. Data and Map show the chosen time."),
            verdict,
            el(
                "div",
                {className: "tiles"},
                tiles.map(({node}) => node),
            ),
            card(machines, growth),
            card(
                heading(`Load${suffix}`, minutes),
                el(
                    "div",
                    {className: "charts"},
                    charts.map(({node}) => node),
                ),
            ),
            el(
                "div",
                {className: "columns"},
                card(heading(`Findings${suffix}`, checked), findings),
                card(heading(`Nodes${suffix}`, up), nodes),
                card(heading("Snapshots", taken), snapshots_problem, snapshots, snapshotButton()),
                card(heading("Events", newest), events),
            ),
        ],
        draw,
        load: async () => {
            statuses = (await fetchJson("status", {}, true)).items;
        },
    };
}
