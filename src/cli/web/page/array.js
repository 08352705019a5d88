// SPDX-License-Identifier: Apache-2.0
/** The view of an array or table: its summary, and a table of elements that starts at an index of the user's choice. */
import {showValue, textBlock} from "./dialogs.js";
import {fetchJson, grid, now} from "./grid.js";
import {AT_ONCE_BYTES, createSummary} from "./summary.js";
import {createTableControls} from "./table_controls.js";
import {clock, el, escapeText, exact, fillTable, formatId, heading, setText, table, unravel} from "./text.js";

const ROWS = 16,
    COLUMNS = 8,
    LONG_TEXT = 20; // a cell may be too narrow for more characters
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
function describeStart({axes, row, column, columns, headers, ids}) {
    const position = axes.length === 1 ? `row ${row}` : axes.length ? `[${unravel(row, axes).join(", ")}]` : "";
    const parts = [
        ids ? "" : position,
        columns > 1 ? `columns ${column} to ${column + headers.length - 1} of ${exact(columns)}` : "",
    ];
    return `${axes.length && !ids ? "from " : ""}${parts.filter(Boolean).join("; ")}`;
}

/** @param {any} elements the table @param {any} page @param {Record<string, string>} params select the array */
function fillElements(elements, {row: first_row, column, columns, headers, numeric, rows, ids}, params) {
    const cell = (/** @type {any} */ row, /** @type {number} */ down, /** @type {number} */ right) => {
        if (row.cells[right] === null) return "?";
        const text = escapeText(row.cells[right], Infinity),
            number = String((first_row + down) * columns + column + right);
        if (numeric[right]) return {text, tone: NOT_FINITE.test(text) ? "bad" : ""};
        const load = async () => {
            const {items} = await fetchJson("value", {...params, number});
            if (items.missing) throw new Error("It is no longer there.");
            return [textBlock(items.value)];
        };
        return text.length > LONG_TEXT
            ? {text, expand: () => showValue(escapeText(`[${row.index}] ${columns > 1 ? headers[right] : ""}`), load)}
            : text;
    };
    fillTable(
        elements,
        headers ? [ids ? "Id" : "Index", ...headers.map((/** @type {string} */ name) => `>${escapeText(name)}`)] : [],
        (rows ?? []).map((/** @type {any} */ row, /** @type {number} */ down) => ({
            key: row.index,
            cells: [escapeText(row.index, Infinity), ...[...row.cells.keys()].map((right) => cell(row, down, right))],
        })),
    );
}

/** Creates the field for an array's index. It has the members that createTableControls() has for a table.
 *  @param {string} first_index @param {(index: string, is_typing: boolean) => void} go */
function createIndexControls(first_index, go) {
    const hint = "Start at an index, such as 500 or 500, 8",
        field = el("input", {className: "search", placeholder: hint, ariaLabel: hint, autocomplete: "off"});
    field.value = first_index;
    field.oninput = () => go(field.value, true);
    return {
        about: null,
        nodes: [field],
        next: "",
        load: async () => {},
        update: (/** @type {string} */ index, /** @type {any} */ page) => {
            if (field.value !== index) field.value = index;
            return page.rows ? "" : (page.problem ?? "");
        },
    };
}

/** Creates the view of an array or table. Loading a table's elements scans all its ids, so no timer does that.
 *  @param {import("./summary.js").Source} source @param {import("./data.js").Navigation} navigation @returns {import("./text.js").View} */
export function createArrayView(source, navigation) {
    const is_table = "table" in source.params,
        getIndex = () => navigation.state().index ?? "",
        elements = table("Elements"),
        caption = el("span"),
        problem = el("p", {className: "notice", role: "alert"});
    // the index for which a table's elements need not be loaded, or null
    let /** @type {string | null} */ loaded = is_table && source.bytes > AT_ONCE_BYTES ? "" : null,
        is_linked = getIndex() !== ""; // the view was opened at a row, which has yet to be scrolled into view
    const go = (/** @type {string} */ index, is_typing = false) => {
        loaded = null;
        navigation.setState({index}, is_typing);
        navigation.reload();
    };
    const pager = createPager(go),
        controls = is_table ? createTableControls(source.params, go) : createIndexControls(getIndex(), go),
        refresh = is_table && el("button", {type: "button", className: "do", onclick: () => go(getIndex())}, "Load"),
        box = el("div", {}, heading("Elements", el("span", {}, caption, " ", refresh)), controls.nodes, problem),
        reveal = () => box.scrollIntoView({block: "start"});
    const summary = createSummary(source, navigation, (index) => {
        go(index);
        box.scrollIntoView({block: "nearest"});
    });
    box.append(controls.next, pager.node, el("div", {className: "elements", tabIndex: 0}, elements));
    return {
        nodes: [controls.about, summary.node, box],
        load: async (isCurrent) => {
            const index = getIndex();
            await controls.load();
            if (index === loaded) return "";
            const {items: page} = await fetchJson("elements", {...source.params, index});
            if (!isCurrent()) return "";
            loaded = is_table && !page.missing && !(page.problem && page.rows) ? index : null;
            const is_gone = Boolean(page.missing) || page.id !== source.id,
                reason = controls.update(index, page),
                time = is_table && !grid.moment && `as of ${clock(now())}`;
            summary.node.hidden = box.hidden = is_gone;
            fillElements(elements, is_gone ? {} : page, source.params);
            pager.update(page.rows ? page : null);
            setText(caption, [page.rows && describeStart(page), time].filter(Boolean).join("; "));
            setText(refresh, "Load again");
            setText(problem, reason && `▲ ${escapeText(reason, 2000)}`);
            if (is_gone) navigation.refreshRegions();
            else summary.start(is_linked ? reveal : undefined); // the summary pushes the elements down
            if (is_linked) reveal();
            is_linked = false;
            if (page.missing && !grid.moment) return "There is no such region now.";
            return page.problem && page.rows ? `Elements shown as ? are unknown: ${page.problem}` : "";
        },
    };
}
