// SPDX-License-Identifier: Apache-2.0
/** The view of an array: its summary, and a table of elements that starts at an index of the user's choice. */
import {fetchJson, grid} from "./grid.js";
import {createSummary} from "./summary.js";
import {el, escapeText, exact, fillTable, heading, setText, table, unravel} from "./text.js";

const ROWS = 16,
    COLUMNS = 8;
const NOT_FINITE = /^\(?-?(nan|inf)|[+-](nan|inf)j\)$|^NaT$/;

/** @typedef {import("./grid.js").Region} Region */

/** Describes an array's type and shape, such as "float64, 1,000 × 3". @param {string} type @param {number[]} shape */
export const describeArray = (type, shape) => `${type}, ${shape.map(exact).join(" × ") || "one element"}`;

/** Returns the index at which a page starts. @param {any} page @param {number} row @param {number} column */
const indexOf = (page, row, column) => [...unravel(row, page.axes), ...(column ? [column] : [])].join(", ");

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
            page = {...page, row: Math.max(0, page.row + down), column: Math.max(0, page.column + right)};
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

/** Says where a page starts, which also shows how the typed index was read. @param {any} page */
function describeStart({axes, row, column, columns, headers}) {
    const parts = [
        axes.length === 1 ? `row ${exact(row)}` : axes.length ? `[${unravel(row, axes).join(", ")}]` : "",
        columns > 1 ? `columns ${exact(column)} to ${exact(column + headers.length - 1)} of ${exact(columns)}` : "",
    ];
    return `${axes.length ? "from " : ""}${parts.filter(Boolean).join("; ")}`;
}

/** @param {any} elements the table @param {any} page */
function fillElements(elements, {headers, rows}) {
    const cell = (/** @type {string | null} */ text) =>
        text === null ? "?" : {text: escapeText(text, Infinity), tone: NOT_FINITE.test(text) ? "bad" : ""};
    fillTable(
        elements,
        headers ? ["Index", ...headers.map((/** @type {string} */ name) => `>${escapeText(name)}`)] : [],
        (rows ?? []).map((/** @type {any} */ row) => ({key: row.index, cells: [row.index, ...row.cells.map(cell)]})),
    );
}

/** Creates the view of an array.
 *  @param {Region} region @param {import("./data.js").Navigation} navigation @returns {import("./text.js").View} */
export function createArrayView(region, navigation) {
    const hint = "Start at an index, such as 500 or 500, 8",
        elements = table("Elements"),
        caption = el("span"),
        problem = el("p", {className: "notice", role: "alert"}),
        start = el("input", {className: "search", placeholder: hint, ariaLabel: hint, autocomplete: "off"});
    const go = (/** @type {string} */ index) => {
        start.value = index;
        navigation.setArrayState({index}, false);
        navigation.reload();
    };
    const pager = createPager(go),
        box = el("div", {}, heading("Elements", caption), start, problem, pager.node);
    const summary = createSummary(region, navigation, (index) => {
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
            const {items: page} = await fetchJson("elements", {name: region.name, index: start.value});
            if (!isCurrent()) return "";
            const is_gone = Boolean(page.missing) || page.id !== region.id;
            summary.node.hidden = box.hidden = is_gone;
            if (is_gone) navigation.refreshRegions();
            else summary.start();
            fillElements(elements, is_gone ? {} : page);
            pager.update(page.rows ? page : null);
            setText(caption, page.rows ? describeStart(page) : "");
            setText(problem, page.problem && !page.rows ? `▲ ${escapeText(page.problem, 1000)}` : "");
            if (page.missing && !grid.moment) return "There is no such region now.";
            return page.problem && page.rows ? `Elements shown as ? are unknown: ${page.problem}` : "";
        },
    };
}
