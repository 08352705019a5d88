// SPDX-License-Identifier: Apache-2.0
/** The view of an array or table: its summary, and a table of elements that starts at an index of the user's choice. */
import {fetchJson, grid, now} from "./grid.js";
import {AT_ONCE_BYTES, createSummary} from "./summary.js";
import {clock, el, escapeText, exact, fillTable, formatId, heading, setText, table, unravel} from "./text.js";

const ROWS = 16,
    COLUMNS = 8;
const NOT_FINITE = /^\(?-?(nan|inf)|[+-](nan|inf)j\)$|^NaT$/;

/** Describes an array's type and shape, such as "float64, 1,000 × 3". @param {string} type @param {number[]} shape */
export const describeArray = (type, shape) => `${type}, ${shape.map(exact).join(" × ") || "one element"}`;

/** Returns the index at which a page starts. @param {any} page @param {number} row @param {number} column */
const indexOf = ({axes, ids, row_ids}, row, column) =>
    [...(ids ? [formatId(row_ids[row], ids)] : unravel(row, axes)), ...(column ? [column] : [])].join(", ");

/** Creates the buttons that move the table. @param {(index: string) => void} go */
function createPager(go) {
    let /** @type {any} */ page = null;
    const steps = /** @type {const} */ ([
        ["↑ Previous rows", -ROWS, 0],
        ["↓ Next rows", ROWS, 0],
        ["‹ Previous columns", 0, -COLUMNS],
        ["Next columns ›", 0, COLUMNS],
    ]);
    const buttons = steps.map(([label, down, right]) => {
        const onclick = () => {
            const row = Math.max(0, page.row + down);
            if (page.ids && !(row in page.row_ids)) return; // the page before it is still being loaded
            page = {...page, row, column: Math.max(0, page.column + right)};
            update(page);
            go(indexOf(page, page.row, page.column));
        };
        return el("button", {type: "button", className: "do", hidden: true, onclick}, label);
    });
    const update = (/** @type {any} */ next) => {
        page = next;
        const rows = page?.axes.reduce((/** @type {number} */ a, /** @type {number} */ b) => a * b, 1);
        steps.forEach(([, down, right], i) => {
            const [at, size, length] = down ? [page?.row, ROWS, rows] : [page?.column, COLUMNS, page?.columns];
            buttons[i].hidden = !page || (length <= size && at === 0);
            buttons[i].disabled = down + right < 0 ? at === 0 : at + size >= length;
        });
    };
    return {node: el("div", {className: "actions"}, buttons), update};
}

/** Says where a page starts, which also shows how the typed index was read. Indices have no separators, so that they
 *  can be typed.
 *  @param {any} page */
function describeStart({axes, row, column, columns, headers, ids, row_ids}) {
    const position = axes.length === 1 ? `row ${row}` : axes.length ? `[${unravel(row, axes).join(", ")}]` : "";
    const parts = [
        ids ? `id ${escapeText(formatId(row_ids[row], ids), 40)}` : position,
        columns > 1 ? `columns ${column} to ${column + headers.length - 1} of ${exact(columns)}` : "",
    ];
    return `${axes.length ? "from " : ""}${parts.filter(Boolean).join("; ")}`;
}

/** @param {any} elements the table @param {any} page */
function fillElements(elements, {headers, rows, ids}) {
    const cell = (/** @type {string | null} */ text) =>
        text === null ? "?" : {text: escapeText(text, Infinity), tone: NOT_FINITE.test(text) ? "bad" : ""};
    fillTable(
        elements,
        headers ? [ids ? "Id" : "Index", ...headers.map((/** @type {string} */ name) => `>${escapeText(name)}`)] : [],
        (rows ?? []).map((/** @type {any} */ row) => ({
            key: row.index,
            cells: [{text: escapeText(row.index, 40), title: escapeText(row.index, Infinity)}, ...row.cells.map(cell)],
        })),
    );
}

/** Creates the view of an array or table. Loading a table's elements scans all its ids, so no timer does that.
 *  @param {import("./summary.js").Source} source @param {import("./data.js").Navigation} navigation @returns {import("./text.js").View} */
export function createArrayView(source, navigation) {
    const is_table = "table" in source.params,
        hint = is_table
            ? "Start at an id, or at an id and a column: ID, 8"
            : "Start at an index, such as 500 or 500, 8",
        elements = table("Elements"),
        caption = el("span"),
        problem = el("p", {className: "notice", role: "alert"}),
        start = el("input", {className: "search", placeholder: hint, ariaLabel: hint, autocomplete: "off"});
    // the index for which a table's elements need not be loaded, or null
    let /** @type {string | null} */ loaded = is_table && source.bytes > AT_ONCE_BYTES ? "" : null;
    const go = (/** @type {string} */ index) => {
        loaded = null;
        start.value = index;
        navigation.setArrayState({index}, false);
        navigation.reload();
    };
    const pager = createPager(go),
        refresh = is_table && el("button", {type: "button", className: "do", onclick: () => go(start.value)}, "Load"),
        box = el("div", {}, heading("Elements", el("span", {}, caption, " ", refresh)), start, problem, pager.node);
    const summary = createSummary(source, navigation, (index) => {
        go(index);
        box.scrollIntoView({block: "nearest"});
    });
    box.append(el("div", {className: "elements", tabIndex: 0}, elements));
    start.value = navigation.arrayState().index;
    start.oninput = () => {
        navigation.setArrayState({index: start.value}, true);
        navigation.reload();
    };
    return {
        nodes: [summary.node, box],
        load: async (isCurrent) => {
            const index = start.value;
            if (index === loaded) return "";
            const {items: page} = await fetchJson("elements", {...source.params, index});
            if (!isCurrent()) return "";
            loaded = is_table && !page.missing && !(page.problem && page.rows) ? index : null;
            const is_gone = Boolean(page.missing) || page.id !== source.id;
            summary.node.hidden = box.hidden = is_gone;
            if (is_gone) navigation.refreshRegions();
            else summary.start();
            fillElements(elements, is_gone ? {} : page);
            pager.update(page.rows ? page : null);
            setText(
                caption,
                [page.rows && describeStart(page), is_table && !grid.moment && `as of ${clock(now())}`]
                    .filter(Boolean)
                    .join("; "),
            );
            setText(refresh, "Load again");
            setText(problem, page.problem && !page.rows ? `▲ ${escapeText(page.problem, 1000)}` : "");
            if (page.missing && !grid.moment) return "There is no such region now.";
            return page.problem && page.rows ? `Elements shown as ? are unknown: ${page.problem}` : "";
        },
    };
}
