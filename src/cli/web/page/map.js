// SPDX-License-Identifier: Apache-2.0
/** The map: draws the visible memory on a canvas, and implements panning and zooming. */
import {NEVER, OUTSIDE, UNKNOWN, readColours} from "./colours.js";
import {grid, isLive, regionAt} from "./grid.js";
import {addressAt, arrange, boundingBox, eachSquare, nodeAt, positionOf} from "./layout.js";
import {isByteKnown, pollSoon, memory, tileKey} from "./memory.js";
import {$, PAGE, bytes, count, hex, escapeText} from "./text.js";

// zoom levels, in pixels per byte
const MAX_SIDE = 52,
    BYTES_FROM = 2,
    TEXT_FROM = 15,
    LETTERS_FROM = 26,
    RULERS_FROM = 22;
// pixels; regions at least LABEL_MIN_RUN wide get a label, which may overhang up to LABEL_WIDTH
const LABEL_HEIGHT = 16,
    LABEL_MIN_RUN = 12,
    LABEL_WIDTH = 110;
const MIN_SQUARE = 2.2,
    MAX_SQUARES = 120000,
    MAX_PAGES = 250,
    ANIMATION_MS = 350,
    FADE_MS = 200;

/** @type {HTMLCanvasElement} */ let canvas;
/** @type {CanvasRenderingContext2D} */ let context;
/** @type {ImageData} */ let image;
/** @type {Uint32Array} */ let pixels;
/** @type {Uint16Array} each pixel's region index + 1, or 0 */ let owners;
/** @type {import("./layout.js").Layout} */ let layout;
/** @type {import("./colours.js").Colours} */ let colours;
/** @type {any} */ let animation = null;
/** @type {number[] | null} the address range that showRange() has fitted, until the view moves again */ let fitted =
    null;
let width = 0,
    height = 0,
    dpr = 1,
    is_dirty = true,
    has_hatching = false;

/** The viewport: `x` and `y` are the map coordinates of its centre, and `side` is the zoom in pixels per byte. */
export const view = {x: 0, y: 0, side: 1};
/** @type {{moved: () => void, drawn: () => void}} */
export const mapCallbacks = {moved: () => {}, drawn: () => {}};

/* ---- viewport ---- */

const allView = () => ({x: layout.width / 2, y: layout.height / 2 + layout.head / 4, side: layout.scale});
export const isZoomedOut = () => view.side <= layout.scale * 1.3;
/** Converts map coordinates to a screen position. @param {number} x @param {number} y */
const toScreen = (x, y) => [(x - view.x) * view.side + width / 2, (y - view.y) * view.side + height / 2];
/** Returns the address at a screen position, or -1. @param {number} x @param {number} y */
export const addressAtScreen = (x, y) =>
    addressAt(layout, (x - width / 2) / view.side + view.x, (y - height / 2) / view.side + view.y);
/** Returns the address at the centre of the viewport, or -1. */
export const centreAddress = () => addressAtScreen(width / 2, height / 2);
/** Returns the address range [from, end) that the user is looking at: the fitted range, or else the byte at the
 *  centre. */
export const focusedRange = () => fitted ?? [centreAddress(), centreAddress() + 1];

/** Limits a viewport's zoom and position, so that memory stays in view.
 *  @param {{x: number, y: number, side: number}} to */
function clampView(to) {
    // leaves space for the rulers
    const side = Math.max(layout.scale, Math.min(MAX_SIDE, to.side)),
        edge = (side >= RULERS_FROM ? 100 : 24) / side;
    const half_x = width / side / 2 - edge,
        half_y = height / side / 2 - edge;
    const clamp = (
        /** @type {number} */ at,
        /** @type {number} */ low,
        /** @type {number} */ high,
        /** @type {number} */ all,
    ) => (low > high ? all : Math.max(low, Math.min(high, at)));
    return {
        side,
        x: clamp(to.x, half_x, layout.width - half_x, allView().x),
        y: clamp(to.y, half_y, layout.height - half_y, allView().y),
    };
}

/** Moves the viewport.
 *  @param {{x: number, y: number, side: number}} to
 *  @param {boolean} [at_once]
 *  @param {number[] | null} [range] the addresses that `to` is meant to show */
export function animateTo(to, at_once = false, range = null) {
    fitted = range;
    const end = clampView(to);
    animation =
        at_once || matchMedia("(prefers-reduced-motion: reduce)").matches
            ? null
            : {from: {...view}, to: end, start: performance.now()};
    if (!animation) Object.assign(view, end);
    onViewChange();
}

/** Zooms to fit an address range. @param {number} from @param {number} end */
export function showRange(from, end) {
    const [x, y, wide, high] = boundingBox(layout, from, end);
    animateTo({x: x + wide / 2, y: y + high / 2, side: Math.min(width / wide, height / high) * 0.9}, false, [
        from,
        end,
    ]);
}
export const showAll = () => {
    animateTo(allView());
};

/** Zooms around a screen position, by default the centre.
 *  @param {number} factor
 *  @param {number} [x]
 *  @param {number} [y] */
export function zoom(factor, x = width / 2, y = height / 2) {
    const side = Math.max(layout.scale, Math.min(MAX_SIDE, view.side * factor)),
        shift = 1 / view.side - 1 / side;
    animateTo({x: view.x + (x - width / 2) * shift, y: view.y + (y - height / 2) * shift, side}, true);
}
/** Moves the viewport by a distance in pixels. @param {number} x @param {number} y */
export const pan = (x, y) => {
    animateTo({x: view.x + x / view.side, y: view.y + y / view.side, side: view.side}, true);
};

/** Advances the zoom animation, keeping one screen position fixed. */
function stepAnimation() {
    const {from, to, start} = animation,
        share = Math.min(1, (performance.now() - start) / ANIMATION_MS),
        eased = share * share * (3 - 2 * share);
    view.side = from.side * (to.side / from.side) ** eased;
    const same = Math.abs(to.side / from.side - 1) < 0.02,
        progress = same ? eased : (1 / from.side - 1 / view.side) / (1 / from.side - 1 / to.side);
    view.x = from.x + (to.x - from.x) * progress;
    view.y = from.y + (to.y - from.y) * progress;
    if (share === 1) animation = null;
}

/* ---- visible range ---- */

const viewBounds = () => [
    view.x - width / 2 / view.side,
    view.y - height / 2 / view.side,
    view.x + width / 2 / view.side,
    view.y + height / 2 / view.side,
];
export const showsBytes = () => view.side >= BYTES_FROM;
/** Returns true if the last frame had hatched squares, whose state is unknown. */
export const showsUnknown = () => has_hatching;

/** Returns the number of bytes per map cell: the smallest size that is visible at this zoom. */
export function squareBytes() {
    let size = PAGE;
    const in_view = Math.min(grid.total, (width * height) / view.side / view.side);
    while (
        size * 16 <= layout.square &&
        (Math.sqrt(size) * view.side * dpr < MIN_SQUARE || in_view / size > MAX_SQUARES)
    )
        size *= 16;
    return size;
}

/** Updates the set of tiles or pages to fetch after the viewport has changed. */
function onViewChange() {
    is_dirty = true;
    const {requested} = memory,
        size = squareBytes();
    requested.cell = size;
    requested.pages = [];
    requested.tiles = new Map();
    if (showsBytes()) {
        eachSquare(layout, viewBounds(), PAGE, (address) => {
            if (requested.pages.length < MAX_PAGES) requested.pages.push(address / PAGE);
        });
        if (requested.pages.some((page) => !memory.pages.has(page))) pollSoon();
    } else {
        let is_new = false;
        eachSquare(layout, viewBounds(), Math.min(size * 256, layout.square), (address) => {
            const node = Math.floor(address / grid.node_bytes),
                number = Math.floor((address - node * grid.node_bytes) / size / 256);
            const numbers = requested.tiles.get(node);
            if (!numbers) requested.tiles.set(node, [number]);
            else if (numbers.at(-1) !== number && !numbers.includes(number)) numbers.push(number);
            is_new ||= !memory.tiles.has(`${tileKey()}/${node}:${number}`);
        });
        if (is_new) pollSoon();
    }
    mapCallbacks.moved();
}

/* ---- drawing ---- */

/** Fills one square of the pixel buffer. Hot path: it runs over 100,000 times per frame.
 *  @param {number} x
 *  @param {number} y
 *  @param {number} side in map units
 *  @param {number} colour
 *  @param {number} owner
 *  @param {boolean} [hatched] */
function fillSquare(x, y, side, colour, owner, hatched = false) {
    const scale = view.side * dpr,
        left = (width / 2) * dpr - view.x * scale,
        top = (height / 2) * dpr - view.y * scale,
        wide = image.width;
    // rounding gives adjacent squares the same edge
    const x0 = Math.max(0, Math.round(x * scale + left)),
        x1 = Math.min(wide, Math.round((x + side) * scale + left));
    const y0 = Math.max(0, Math.round(y * scale + top)),
        y1 = Math.min(image.height, Math.round((y + side) * scale + top));
    has_hatching ||= hatched;
    for (let row = y0; row < y1; row++) {
        for (let at = row * wide + x0, end = row * wide + x1; at < end; at++) {
            pixels[at] = colour;
            owners[at] = owner;
        }
        for (let at = x0; hatched && at < x1; at++) {
            if ((at + row) % Math.round(8 * dpr) < dpr) pixels[row * wide + at] = colours.hatch;
        }
    }
}

function drawSquares() {
    const size = squareBytes(),
        key = tileKey(),
        tile_bytes = size * 256;
    // the shade of a tile that has not arrived; hidden memory must not look free
    const pending = grid.quota ? UNKNOWN : NEVER;
    let from = 0,
        end = 0,
        /** @type {Uint8Array | undefined} */ tile; // the current tile and its address range
    eachSquare(layout, viewBounds(), size, (address, x, y, side) => {
        if (address < from || address >= end) {
            const node = Math.floor(address / grid.node_bytes),
                base = node * grid.node_bytes,
                number = Math.floor((address - base) / tile_bytes);
            from = base + number * tile_bytes;
            end = Math.min(from + tile_bytes, base + grid.node_bytes);
            tile = memory.tiles.get(`${key}/${node}:${number}`);
        }
        const shade = grid.is_moment_missing ? UNKNOWN : tile ? tile[(address - from) / size] : pending,
            owner = regionAt(address) + 1;
        if (shade !== OUTSIDE)
            fillSquare(
                x,
                y,
                side,
                shade === NEVER && !owner ? colours.free : colours.shade[shade],
                owner,
                shade === UNKNOWN,
            );
    });
}

/** Returns the colour of a byte. @param {number} value @param {boolean} is_number */
const colourOf = (value, is_number) => {
    if (value === 0) return colours.zero;
    return is_number
        ? colours.number
        : (value >= 32 && value < 127) || value === 10 || value === 9
          ? colours.text
          : colours.other;
};

function drawBytes() {
    const now = performance.now(),
        gap = view.side >= 8 ? 1 / view.side : 0;
    let number = -1,
        /** @type {ReturnType<typeof memory.pages.get>} */ page;
    eachSquare(layout, viewBounds(), 1, (address, x, y) => {
        const offset = address % PAGE,
            owner = regionAt(address);
        if ((address - offset) / PAGE !== number) {
            number = (address - offset) / PAGE;
            page = memory.pages.get(number);
        }
        const is_number = owner >= 0 && grid.regions[owner].type !== null;
        const colour = !page
            ? colours.free
            : page.lit[offset] > now
              ? colours.lit
              : colourOf(page.bytes[offset], is_number);
        fillSquare(
            x,
            y,
            1 - gap,
            colour,
            owner + 1,
            page ? !isByteKnown(page, address) : grid.is_moment_missing || grid.quota !== null,
        );
    });
}

/** Draws the borders between regions. */
function drawEdges() {
    const {width: wide, height: high} = image;
    for (let i = wide + 1; i < wide * high; i++) {
        if (owners[i] !== owners[i - 1] || owners[i] !== owners[i - wide]) pixels[i] = colours.edge;
    }
}

function drawText() {
    if (view.side < TEXT_FROM) return;
    const small = Math.max(9, Math.min(17, view.side * 0.5) * 0.7),
        now = performance.now();
    context.textAlign = "center";
    context.textBaseline = "middle";
    eachSquare(layout, viewBounds(), 1, (address, x, y) => {
        const page = memory.pages.get(Math.floor(address / PAGE)),
            offset = address % PAGE;
        if (!page || !isByteKnown(page, address)) return;
        const value = page.bytes[offset],
            [left, top] = toScreen(x, y),
            is_lit = page.lit[offset] > now,
            letters = view.side >= LETTERS_FROM && value !== 0;
        context.fillStyle = is_lit ? colours.css["lit-ink"] : value ? colours.css.ink : colours.css.strong;
        context.font = `${Math.min(17, view.side * 0.5)}px ${colours.css.mono}`;
        context.fillText(
            value.toString(16).padStart(2, "0"),
            left + view.side / 2,
            top + view.side * (letters ? 0.36 : 0.52),
        );
        if (!letters) return;
        const letter = value >= 32 && value < 127 ? String.fromCharCode(value) : "·";
        context.font = `${small}px ${colours.css.mono}`;
        context.fillStyle = is_lit ? colours.css["lit-ink"] : colours.css.muted;
        context.fillText(view.side >= 40 ? `${letter} ${value}` : letter, left + view.side / 2, top + view.side * 0.75);
    });
}

/** Outlines the 256 bytes at the centre, and labels their rows and columns with addresses. */
function drawRulers() {
    const address = centreAddress();
    if (view.side < RULERS_FROM || address < 0) return;
    const first = address - (address % 256),
        [x, y] = toScreen(...positionOf(layout, first)),
        side = 16 * view.side;
    context.strokeStyle = colours.css.accent;
    context.lineWidth = 1.5;
    context.strokeRect(x - 1, y - 1, side + 1, side + 1);
    context.font = `11px ${colours.css.mono}`;
    context.textBaseline = "middle";
    const wide = context.measureText(hex(first, grid.digits)).width + 10,
        left = Math.max(0, x - wide - 3),
        top = Math.max(0, y - 19);
    context.globalAlpha = 0.92;
    context.fillStyle = colours.css.surface;
    context.fillRect(left, y, wide, side);
    context.fillRect(x, top, side, 18);
    context.globalAlpha = 1;
    context.fillStyle = colours.css.muted;
    for (let i = 0; i < 16; i++) {
        context.textAlign = "left";
        context.fillText(hex(first + i * 16, grid.digits), left + 5, y + (i + 0.5) * view.side);
        context.textAlign = "center";
        context.fillText(i.toString(16), x + (i + 0.5) * view.side, top + 9);
    }
}

/** Finds a label position for each visible region: the topmost pixel run that fits the name, or else the widest run.
 *  @param {(owner: number) => number} widthOf returns a name's width
 *  @returns {Map<number, {x: number, y: number, wide: number}>} by owner, in CSS pixels */
function findLabelPositions(widthOf) {
    const positions = new Map(),
        {width: wide, height: high} = image,
        step = Math.round(3 * dpr);
    for (let y = 0; y < high - LABEL_HEIGHT * dpr; y += step) {
        for (let x = 0, end = 1; x < wide; x = end++) {
            const owner = owners[y * wide + x];
            while (end < wide && owners[y * wide + end] === owner) end++;
            const run = owner && end - x >= LABEL_MIN_RUN * dpr ? Math.min((end - x) / dpr, widthOf(owner)) : 0;
            if (run > (positions.get(owner)?.wide ?? 0) + 1) positions.set(owner, {x: x / dpr, y: y / dpr, wide: run});
        }
    }
    return positions;
}

/** Labels the regions, largest first. Skips labels that would overlap. */
function drawRegionNames() {
    context.font = `600 ${width < 500 ? 10 : 12}px ${colours.css.sans}`;
    context.textAlign = "left";
    context.textBaseline = "middle";
    const widths = new Map(),
        measure = (/** @type {string} */ text) => context.measureText(text).width + 8,
        /** @type {number[][]} */ taken = [];
    const widthOf = (/** @type {number} */ owner) =>
        widths.get(owner) ?? widths.set(owner, measure(grid.regions[owner - 1].name) + 4).get(owner);
    for (const [owner, position] of [...findLabelPositions(widthOf)].sort(
        ([a], [b]) => grid.regions[b - 1].bytes - grid.regions[a - 1].bytes,
    )) {
        let text = escapeText(grid.regions[owner - 1].name);
        while (measure(text) > Math.max(position.wide, LABEL_WIDTH)) text = `${text.slice(0, -2)}…`;
        const wide = measure(text),
            x = Math.min(position.x + 2, width - wide),
            y = position.y + 1;
        if (taken.some(([left, top, right]) => x < right && x + wide > left && Math.abs(y - top) < LABEL_HEIGHT))
            continue;
        taken.push([x, y, x + wide]);
        context.globalAlpha = 0.92;
        context.fillStyle = colours.css.surface;
        context.beginPath();
        context.roundRect(x, y, wide, LABEL_HEIGHT, 4);
        context.fill();
        context.globalAlpha = 1;
        context.fillStyle = colours.css.ink;
        context.fillText(text, x + 4, y + LABEL_HEIGHT / 2 + 0.5);
    }
}

function drawNodeNames() {
    if (layout.nodes > 12 && isZoomedOut()) return;
    const load = isLive() && !grid.moment ? grid.seconds.at(-1).nodes : [];
    context.textBaseline = "alphabetic";
    for (let node = 0; node < layout.nodes; node++) {
        const [x, y] = toScreen(...nodeAt(layout, node)),
            wide = layout.node_width * view.side;
        if (y < 20 || y > height + 20 || x > width || x + wide < 0) continue;
        const state = load[node];
        context.textAlign = "left";
        context.fillStyle = colours.css.ink;
        context.font = `600 12px ${colours.css.sans}`;
        context.fillText(`node ${node}`, x, y - 8);
        context.font = `12px ${colours.css.sans}`;
        context.textAlign = "right";
        // "restoring" also covers lost memory
        const is_up = !state || state.state === "up",
            reason = state?.state === "restoring" ? "not serving" : state?.state;
        context.fillStyle = is_up ? colours.css.muted : colours.css.bad;
        if (state && (!is_up || (wide > 130 && !state.partial)))
            context.fillText(
                is_up ? `${count(state.operations_per_s)} ops/s` : `▲ ${wide > 150 ? reason : ""}`,
                x + wide,
                y - 8,
            );
    }
}

function draw() {
    if (animation) {
        stepAnimation();
        onViewChange();
    }
    if (!is_dirty || !memory.is_visible) return;
    is_dirty = has_hatching = false;
    pixels.fill(colours.surface);
    owners.fill(0);
    if (showsBytes()) drawBytes();
    else drawSquares();
    if (!showsBytes() || view.side < 8) drawEdges();
    context.setTransform(1, 0, 0, 1, 0, 0);
    context.putImageData(image, 0, 0);
    context.setTransform(dpr, 0, 0, dpr, 0, 0);
    drawText();
    drawRulers();
    if (!showsBytes()) drawRegionNames();
    drawNodeNames();
    mapCallbacks.drawn();
}

/* ---- setup ---- */

export const redraw = () => {
    is_dirty = true;
};
export const recolour = () => {
    colours = readColours();
    is_dirty = true;
};
/** Returns the colour ramp from low to high, for the legend. */
export const ramp = () => colours.ramp;
/** Returns the colour for each kind of byte, for the legend. */
export const kinds = () => Object.entries(colours.kinds);

export function resize() {
    const box = $("stage").getBoundingClientRect(),
        range = fitted,
        was_all = !layout || isZoomedOut(),
        at = layout && !was_all ? centreAddress() : -1;
    dpr = Math.min(2, devicePixelRatio || 1);
    width = Math.max(50, box.width);
    height = Math.max(50, box.height);
    canvas.width = Math.round(width * dpr);
    canvas.height = Math.round(height * dpr);
    image = context.createImageData(canvas.width, canvas.height);
    pixels = new Uint32Array(image.data.buffer);
    owners = new Uint16Array(pixels.length);
    layout = arrange(grid.nodes, grid.node_bytes, width, height);
    if (range) {
        showRange(range[0], range[1]);
    } else if (was_all || at < 0) {
        animateTo(allView(), true);
    } else {
        const [x, y] = positionOf(layout, at);
        animateTo({x, y, side: view.side}, true);
    }
    draw(); // resizing cleared the canvas, so do not wait for the next frame
}

export function initMap() {
    canvas = $("map");
    const found = canvas.getContext("2d", {alpha: false});
    if (!found) throw new Error("this browser has no canvas");
    context = found;
    recolour();
    resize();
    new ResizeObserver(resize).observe($("stage"));
    let faded = 0;
    const frame = () => {
        const now = performance.now();
        if (showsBytes() && faded < memory.lit_until && now > faded + FADE_MS) {
            is_dirty = true; // redraw until the highlights on changed bytes have expired
            faded = now;
        }
        draw();
        requestAnimationFrame(frame);
    };
    requestAnimationFrame(frame);
}

/** Describes an address for the status line: its node and its offset in a region. @param {number} address */
export function describeAddress(address) {
    if (address < 0) return "";
    const region = grid.regions[regionAt(address)],
        node = Math.floor(address / grid.node_bytes);
    const outside = grid.quota ? "no region that you may see" : "no region";
    return `${hex(address, grid.digits)}  node ${node}, ${region ? `${escapeText(region.name)} + ${bytes(address - region.at)}` : outside}`;
}
