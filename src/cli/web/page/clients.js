// SPDX-License-Identifier: Apache-2.0
/** The Clients tab: traffic by program, summed over its processes and connections. */
import {grid, fetchJson} from "./grid.js";
import {bytes, count, el, fillTable, heading, plural, setText, table, escapeText} from "./text.js";

const ROWS = 200;
const ORDERS = /** @type {const} */ (["operations", "traffic", "written", "read"]);
const COUNTING =
    "Written and read are the bytes of memory that requests read or changed, also where a node did the arithmetic. " +
    "The overview counts bytes on the network instead. Neither counts direct reads of shared memory.";

/** @typedef {typeof ORDERS[number]} Order */

/** Returns the label for a connection's user and program. @param {any} connection */
const programOf = ({user, program}) => `${user ? `${user}, ` : ""}${program ?? "unknown"}`;
/** Returns the label for a connection's host and process. @param {any} connection */
const processOf = ({address, process_id}) =>
    `${address?.replace(/:\d+$/, "") ?? "unknown"}${process_id ? `, pid ${process_id}` : ""}`;

/** Groups connections by name, sums their traffic, and sorts the groups.
 *  @param {any[]} connections
 *  @param {(connection: any) => string} nameOf
 *  @param {Order} order */
export function sumTraffic(connections, nameOf, order) {
    /** @type {Map<string, {name: string, connections: any[], operations: number, read: number, written: number, traffic: number}>} */
    const sums = new Map();
    for (const connection of connections) {
        const name = nameOf(connection),
            sum = sums.get(name) ?? {name, connections: [], operations: 0, read: 0, written: 0, traffic: 0};
        sum.connections.push(connection);
        sum.operations += connection.rate.reads + connection.rate.writes + connection.rate.others;
        sum.read += connection.rate.read_bytes;
        sum.written += connection.rate.written_bytes;
        sum.traffic = sum.read + sum.written;
        sums.set(name, sum);
    }
    return [...sums.values()].sort(
        (a, b) => b[order] - a[order] || b.traffic - a.traffic || a.name.localeCompare(b.name),
    );
}

/** Creates the Clients tab. @param {import("./data.js").Navigation} navigation @returns {import("./text.js").View} */
export function createClientsTab(navigation) {
    const caption = el("span"),
        programs = table("Programs"),
        more = el("p", {className: "muted small"}),
        expanded = new Set();
    let /** @type {any[] | null} */ connections = null,
        /** @type {Order} */ order = ORDERS.find((one) => one === navigation.state().order) ?? ORDERS[0];
    const cellsOf = (/** @type {ReturnType<typeof sumTraffic>[number]} */ sum) => [
        count(sum.connections.length),
        `${count(sum.operations)}/s`,
        `${bytes(sum.written)}/s`,
        `${bytes(sum.read)}/s`,
    ];
    const orders = ORDERS.map((value) =>
        el(
            "button",
            {
                type: "button",
                role: "radio",
                value,
                onclick: () => {
                    order = value;
                    navigation.setState({order});
                    draw();
                },
            },
            `Most ${value}`,
        ),
    );
    const draw = () => {
        for (const button of orders) button.setAttribute("aria-checked", String(button.value === order));
        if (!connections) return;
        const sums = sumTraffic(connections, programOf, order),
            rows = sums.flatMap((sum) => {
                const is_open = expanded.has(sum.name),
                    go = () => {
                        expanded[is_open ? "delete" : "add"](sum.name);
                        draw();
                    };
                const processes = is_open ? sumTraffic(sum.connections, processOf, order) : [];
                return [
                    {
                        key: sum.name,
                        cells: [{text: `${is_open ? "▾" : "▸"} ${escapeText(sum.name)}`, go}, ...cellsOf(sum)],
                    },
                    ...processes.map((one) => ({
                        key: `${sum.name}\n${one.name}`,
                        cells: [`\u2003${escapeText(one.name)}`, ...cellsOf(one)],
                    })),
                ];
            });
        setText(caption, `${plural(sums.length, "program")}, ${plural(connections.length, "connection")}`);
        setText(more, rows.length > ROWS ? `These are the first ${ROWS} rows. mcomp clients prints all.` : "");
        fillTable(programs, ["Program", ">Connections", ">Operations", ">Written", ">Read"], rows.slice(0, ROWS));
    };
    return {
        nodes: [
            heading(grid.moment ? "Clients, now" : "Clients", caption),
            el("div", {className: "seg wraps", role: "radiogroup", ariaLabel: "Order"}, orders),
            programs,
            more,
            el("p", {className: "muted small"}, COUNTING),
        ],
        draw,
        load: async () => {
            const {items, warning} = await fetchJson("clients", {}, true);
            if (warning && !items.length) throw new Error(warning);
            connections = items;
            return warning && `Some connections are missing: ${warning}`;
        },
    };
}
