// SPDX-License-Identifier: Apache-2.0
/** An array's statistics, heat map and histogram. They are computed on request, and never refreshed by a timer. */
import {fetchJson, grid, now} from "./grid.js";
import {createHeatMap, createHistogram} from "./heatmap.js";
import {
    GIB,
    bytes,
    clock,
    el,
    errorText,
    escapeText,
    exact,
    fillTable,
    formatId,
    heading,
    setText,
    table,
} from "./text.js";

export const AT_ONCE_BYTES = GIB; // opening a larger array or table does not start a scan

/** An array or table. `params` select it in requests. `id` is that of an array's region.
 *  @typedef {{params: Record<string, string>, bytes: number, id?: string}} Source */

/** Formats an index, which starts with an id in a table. @param {any} summary @param {any[]} index */
const formatIndex = ({ids}, index) => (ids ? index.with(0, formatId(index[0], ids)) : index).join(", ");

/** Names a field's value, such as "[3, 5]", or "[3] w[1, 0]" in a record's subarray, whose axes an index cannot have.
 *  @param {any} summary @param {any} field @param {any[]} index */
function nameValue(summary, field, index) {
    const axes = summary.shape.length,
        inner = index.length > axes ? ` ${field.field}[${index.slice(axes).join(", ")}]` : "";
    return escapeText(`[${formatIndex(summary, index.slice(0, axes))}]${inner}`);
}

/** Converts the index of a field's value, as NumPy has it, to that in the table of elements, where the values of a
 *  record are columns.
 *  @param {any} summary @param {any} field @param {number[]} index */
function toTableIndex(summary, field, index) {
    if (summary.ids) return formatIndex(summary, index);
    const axes = summary.shape.length,
        column = index.slice(axes).reduce((number, i, axis) => number * field.shape[axes + axis] + i, 0);
    const outer = summary.shape.map((/** @type {number} */ _, /** @type {number} */ axis) => index[axis] ?? 0);
    return [...outer, ...(field.field ? [field.column + column] : [])].join(", ");
}

/** Creates the table of a field's statistics. @param {any} summary @param {any} field @param {(index: number[]) => void} show */
function createFigures(summary, field, show) {
    const figures = table("Summary"),
        is_time = /datetime|timedelta/.test(field.type);
    const tallies = [
        [is_time ? "NaTs" : "NaNs", field.nans, "bad"],
        ["Infinities", field.infinities, "bad"],
        ["Zeros", field.zeros],
        ["Zero rows", field.zero_rows],
    ].flatMap(([label, tally, tone]) => {
        if (!tally) return [];
        const first = tally.count
            ? {text: `first at ${nameValue(summary, field, tally.first)}`, go: () => show(tally.first)}
            : "";
        return [[label, {text: exact(tally.count), tone: tally.count ? tone : ""}, first]];
    });
    const kinds = [
        field.nans?.count || field.infinities?.count ? "finite" : "",
        /complex/.test(field.type) && "absolute",
    ];
    const remark = kinds.some(Boolean) ? `of ${kinds.filter(Boolean).join(" ")} values` : "";
    const rows = [
        ...(summary.ids
            ? [["Stored rows", exact(summary.shape[0]), `of ${exact(summary.shape[1])} × ${summary.type}`]]
            : []),
        ...tallies,
        ...["Minimum", "Maximum", "Mean"]
            .filter((label) => field[label.toLowerCase()])
            .map((label) => [label, field[label.toLowerCase()], remark]),
        ["Nodes", summary.nodes.join(", "), ""],
    ];
    fillTable(
        figures,
        ["Statistic", ">Value", "Where"],
        rows.map((cells) => ({key: cells[0], cells})),
    );
    return figures;
}

/** Creates the menu of a record's fields. @param {any} summary @param {number} chosen @param {(field: number) => void} choose */
function createFieldMenu(summary, chosen, choose) {
    const options = summary.fields.map((/** @type {any} */ {field, type, shape, nans, infinities}) => {
        const inner = shape.slice(summary.shape.length),
            mark = nans?.count || infinities?.count ? " ▲ not finite" : "";
        return el("option", {}, `${escapeText(field)}: ${type}${inner.length ? ` [${inner.join(" × ")}]` : ""}${mark}`);
    });
    const menu = el(
        "select",
        {className: "search", ariaLabel: "Field", onchange: () => choose(menu.selectedIndex)},
        options,
    );
    menu.selectedIndex = chosen;
    return el("div", {}, el("p", {className: "mono muted type"}, escapeText(summary.type, 2000)), menu);
}

/** Creates the summary. `start` computes it if it is small, and has not been requested yet, and then calls its
 *  argument.
 *  @param {Source} source
 *  @param {import("./data.js").Navigation} navigation
 *  @param {(index: string) => void} showElements */
export function createSummary(source, navigation, showElements) {
    const caption = el("span", {}, `not computed: that scans ${bytes(source.bytes)}`),
        contents = el("div"),
        button = el("button", {type: "button", className: "do", onclick: () => void compute()}, "Compute");
    let requests = 0;
    const draw = (/** @type {any} */ summary, /** @type {number} */ number) => {
        const field = summary.fields[number] ?? summary.fields[0],
            show = (/** @type {number[]} */ index) => showElements(toTableIndex(summary, field, index));
        const choose = (/** @type {number} */ chosen) => {
            navigation.setState({field: chosen ? String(chosen) : ""});
            void compute();
        };
        contents.replaceChildren(
            field.field ? createFieldMenu(summary, number, choose) : "",
            el(
                "div",
                {className: "summary"},
                el("div", {}, createFigures(summary, field, show), field.histogram && createHistogram(field)),
                field.picture && createHeatMap(field, show, (index) => nameValue(summary, field, index)),
            ),
        );
    };
    const compute = async () => {
        const request = ++requests,
            field = Math.max(0, parseInt(navigation.state().field, 10) || 0),
            start_ms = now();
        button.disabled = true;
        setText(caption, "computing …");
        const summary = await fetchJson("summary", {...source.params, field: String(field)}).then(
            ({items}) => (!items.missing && items.id === source.id ? items : {problem: "It was dropped or replaced."}),
            (error) => ({problem: errorText(error)}),
        );
        if (request !== requests) return;
        if (summary.problem)
            contents.replaceChildren(el("p", {className: "notice", role: "alert"}, `▲ ${summary.problem}`));
        else draw(summary, field);
        setText(caption, summary.problem ? "unknown" : grid.moment ? "" : `as of ${clock(start_ms)}`);
        setText(button, "Compute again");
        button.disabled = false;
        button.hidden = grid.moment !== null && !summary.problem;
    };
    return {
        node: el("div", {}, heading("Summary", el("span", {}, caption, " ", button)), contents),
        start: (/** @type {(() => void) | undefined} */ drawn) => {
            if (requests === 0 && source.bytes <= AT_ONCE_BYTES) void compute().then(drawn);
        },
    };
}
