// SPDX-License-Identifier: Apache-2.0
/** The pictures of an array's field: a heat map of all values, and a histogram. See src/cli/array/summary.h. */
import {readColours} from "./colours.js";
import {el, exact, setText, swatch, unravel} from "./text.js";

const WIDTH = 1024, // of the canvas, which CSS scales
    HEIGHT = 512,
    RING = 14,
    RINGS_MAX = 64,
    REACH_PX = 12;
const NOT_FINITE = "#ff1744",
    ZERO_ROWS = "#ff9d2e";

/** Returns the rectangle [x, y, width, height] of a cell, as fractions of the picture.
 *  @param {any} picture @param {number} cell */
function cellBox({rows, columns, cell_rows, cell_columns}, cell) {
    const across = Math.ceil(columns / cell_columns),
        row = Math.floor(cell / across) * cell_rows,
        column = (cell % across) * cell_columns;
    return [
        column / columns,
        row / rows,
        Math.min(cell_columns, columns - column) / columns,
        Math.min(cell_rows, rows - row) / rows,
    ];
}

/** Returns the rectangle that marks a band's zero rows, like cellBox(). @param {any} picture @param {number[]} band */
function bandBox(picture, [number, count]) {
    const [, y, , high] = cellBox(picture, number * Math.ceil(picture.columns / picture.cell_columns));
    const rows = picture.ranges?.[number][1] ?? Math.round(high * picture.rows);
    return [0, y, Math.max(0.05, count / rows), high];
}

/** @param {CanvasRenderingContext2D} context @param {any} picture @param {string[]} ramp */
function paint(context, picture, ramp) {
    const fill = (/** @type {string} */ colour, /** @type {number[]} */ [x, y, wide, high]) => {
        const [left, top] = [Math.round(x * WIDTH), Math.round(y * HEIGHT)];
        context.fillStyle = colour;
        context.fillRect(left, top, Math.ceil((x + wide) * WIDTH) - left, Math.ceil((y + high) * HEIGHT) - top);
    };
    picture.shades.forEach((/** @type {number} */ shade, /** @type {number} */ cell) => {
        if (shade >= 0) fill(ramp[shade], cellBox(picture, cell));
    });
    for (const band of picture.bands) fill(ZERO_ROWS, bandBox(picture, band));
    for (const [cell] of picture.marks) fill(NOT_FINITE, cellBox(picture, cell));
    // a single cell is too small to notice
    for (const [cell] of picture.marks.length <= RINGS_MAX ? picture.marks : []) {
        const [x, y, wide, high] = cellBox(picture, cell);
        context.beginPath();
        context.arc((x + wide / 2) * WIDTH, (y + high / 2) * HEIGHT, RING, 0, 2 * Math.PI);
        Object.assign(context, {strokeStyle: "white", lineWidth: 10}).stroke();
        Object.assign(context, {strokeStyle: NOT_FINITE, lineWidth: 5}).stroke();
    }
}

/** Returns what is under the pointer: a nearby NaN or infinity, else a nearby zero row, else the value there.
 *  `position` counts the field's values in C order, or is the index of a table's value.
 *  @param {any} picture @param {MouseEvent} event */
function findTarget(picture, event) {
    const box = /** @type {HTMLElement} */ (event.target).getBoundingClientRect(),
        [x, y] = [(event.clientX - box.left) / box.width, (event.clientY - box.top) / box.height];
    const pick = (/** @type {number} */ share, /** @type {number} */ length) =>
        Math.max(0, Math.min(length - 1, Math.floor(share * length)));
    const findNearest = (/** @type {number[][]} */ items, /** @type {(item: number[]) => number[]} */ boxOf) => {
        let nearest = {distance: REACH_PX, item: /** @type {number[] | null} */ (null)};
        for (const item of items) {
            const [left, top, wide, high] = boxOf(item);
            const distance = Math.hypot(
                Math.max(0, left - x, x - left - wide) * box.width,
                Math.max(0, top - y, y - top - high) * box.height,
            );
            if (distance < nearest.distance) nearest = {distance, item};
        }
        return nearest.item;
    };
    const mark = findNearest(picture.marks, ([cell]) => cellBox(picture, cell));
    if (mark) {
        const [, nans, infinities, position] = mark;
        // a complex number can be both
        const text =
            nans && infinities
                ? `${exact(nans)} NaN and ${exact(infinities)} infinite`
                : `${exact(nans + infinities)} not finite`;
        return {position, text: `${text} here`};
    }
    const row = pick(y, picture.rows),
        band = findNearest(picture.bands, (item) => bandBox(picture, item));
    if (!band) return {position: row * picture.columns + pick(x, picture.columns), text: ""};
    const [, count, first] = band;
    return {
        position: picture.ranges ? first : first * picture.columns,
        text: `${exact(count)} zero ${count === 1 ? "row" : "rows"} here`,
    };
}

/** Converts a position to an index. That of a table starts with the first id of the position's band.
 *  @param {any} field @param {number | any[]} position @returns {any[]} */
function indexAt({shape, picture: {ranges, columns, cell_rows}}, position) {
    if (Array.isArray(position)) return position;
    if (!ranges) return unravel(position, shape);
    return [ranges[Math.floor(position / columns / cell_rows)][0], position % columns];
}

/** Creates the heat map.
 *  @param {any} field @param {(index: any[]) => void} show is called for a click @param {(index: any[]) => string} format */
export function createHeatMap(field, show, format) {
    const {picture} = field,
        {ramp} = readColours(),
        is_uneven = picture.ranges?.slice(0, -1).some((/** @type {any[]} */ [, rows]) => rows !== picture.cell_rows),
        cell = `${is_uneven ? "about " : ""}${exact(picture.cell_rows)} × ${exact(picture.cell_columns)}`,
        content = cell === "1 × 1" ? "one element" : `the mean of ${cell}`,
        advice = `Rows run down${picture.ranges ? " by id" : ""}; a cell is ${content}. Click for the elements.`,
        hover = el("p", {className: "muted small"}, advice),
        scale = el("canvas", {width: ramp.length, height: 1});
    const canvas = el("canvas", {
        className: "heat",
        width: WIDTH,
        height: HEIGHT,
        role: "img",
        ariaLabel: "Heat map of the array",
        onclick: (/** @type {MouseEvent} */ event) => show(indexAt(field, findTarget(picture, event).position)),
        onpointermove: (/** @type {MouseEvent} */ event) => {
            const {position, text} = findTarget(picture, event);
            setText(hover, `${format(indexAt(field, position))}${text && `: ${text}`}`);
        },
        onpointerleave: () => setText(hover, advice),
    });
    paint(canvas.getContext("2d"), picture, ramp);
    ramp.forEach((colour, i) => Object.assign(scale.getContext("2d"), {fillStyle: colour}).fillRect(i, 0, 1, 1));
    const legend = el(
        "div",
        {className: "legend"},
        picture.marks.length > 0 && swatch(NOT_FINITE, "not finite"),
        picture.bands.length > 0 && swatch(ZERO_ROWS, "share of zero rows"),
        picture.low !== null && el("span", {className: "scale"}, picture.low, scale, picture.high),
    );
    return el("div", {}, canvas, legend, hover);
}

/** Creates the histogram of the finite values. @param {any} field */
export function createHistogram({histogram: {edges, counts}, minimum, maximum, type}) {
    const most = Math.max(1, ...counts),
        short = (/** @type {number} */ edge) => Number(edge.toPrecision(6));
    const bars = counts.map((/** @type {number} */ count, /** @type {number} */ bin) => {
        const last = bin + 1 === counts.length ? "" : "under ",
            range = /datetime/.test(type) ? "" : ` from ${short(edges[bin])} to ${last}${short(edges[bin + 1])}`;
        const bar = el("i", {title: `${exact(count)}${range}`});
        bar.style.setProperty("--share", count ? `max(2px, ${(100 * count) / most}%)` : "0px");
        return bar;
    });
    return el(
        "div",
        {},
        el("div", {className: "histogram", role: "img", ariaLabel: "Histogram of the finite values"}, bars),
        el("p", {className: "ends muted small"}, el("span", {}, minimum), el("span", {}, maximum)),
    );
}
