// SPDX-License-Identifier: Apache-2.0
/** The map: draws the memory in view, moves and zooms. */
import { NEVER, OUTSIDE, UNKNOWN, readColours } from "./colours.js";
import { grid, isLive, regionAt } from "./grid.js";
import { addressAt, arrange, around, eachSquare, nodeAt, place } from "./layout.js";
import { askSoon, memory, question } from "./memory.js";
import { $, PAGE, bytes, count, hex, visible } from "./text.js";

const SIDE_MOST = 52, BYTES_FROM = 2, TEXT_FROM = 15, LETTERS_FROM = 26, RULERS_FROM = 22; // pixels for a byte
const LABEL_HIGH = 16, LABEL_FROM = 12, LABEL_WIDE = 110; // pixels: a region gets a name from LABEL_FROM on, and that may overhang up to LABEL_WIDE
const SQUARE_LEAST = 2.2, SQUARES_MOST = 120000, PAGES_MOST = 250, FLIGHT_MS = 350, FADE_MS = 200;

/** @type {HTMLCanvasElement} */ let canvas;
/** @type {CanvasRenderingContext2D} */ let context;
/** @type {ImageData} */ let image;
/** @type {Uint32Array} */ let pixels;
/** @type {Uint16Array} of which region each pixel is: its index + 1 */ let owners;
/** @type {import("./layout.js").Layout} */ let lay;
/** @type {import("./colours.js").Colours} */ let colours;
/** @type {any} */ let flight = null;
let width = 0, height = 0, dpr = 1, is_dirty = true, has_hatching = false;

/** x, y: the middle of the screen on the map. side: pixels of a byte. */
export const view = { x: 0, y: 0, side: 1 };
/** @type {{moved: () => void, drawn: () => void}} */
export const calls = { moved: () => {}, drawn: () => {} };

/* ---- places ---- */

const allView = () => ({ x: lay.width / 2, y: lay.height / 2 + lay.head / 4, side: lay.scale });
export const isAll = () => view.side <= lay.scale * 1.3;
/** @param {number} x @param {number} y */
const toScreen = (x, y) => [(x - view.x) * view.side + width / 2, (y - view.y) * view.side + height / 2];
/** Address at a place of the screen; -1: none. @param {number} x @param {number} y */
export const under = (x, y) => addressAt(lay, (x - width / 2) / view.side + view.x, (y - height / 2) / view.side + view.y);
/** In the middle. */
export const middle = () => under(width / 2, height / 2);

/** Keep memory in view. @param {{x: number, y: number, side: number}} to */
function inside(to) {
  const side = Math.max(lay.scale, Math.min(SIDE_MOST, to.side)), edge = (side >= RULERS_FROM ? 100 : 24) / side; // there are rulers beside bytes
  const half_x = width / side / 2 - edge, half_y = height / side / 2 - edge;
  const clamp = (/** @type {number} */ at, /** @type {number} */ low, /** @type {number} */ high, /** @type {number} */ all) =>
    (low > high ? all : Math.max(low, Math.min(high, at)));
  return { side, x: clamp(to.x, half_x, lay.width - half_x, allView().x), y: clamp(to.y, half_y, lay.height - half_y, allView().y) };
}

/** @param {{x: number, y: number, side: number}} to @param {boolean} [at_once] */
export function fly(to, at_once = false) {
  const end = inside(to);
  flight = at_once || matchMedia("(prefers-reduced-motion: reduce)").matches ? null : { from: { ...view }, to: end, start: performance.now() };
  if (!flight)
    Object.assign(view, end);
  moved();
}

/** Show all of a range. @param {number} from @param {number} end */
export function show(from, end) {
  const [x, y, wide, high] = around(lay, from, end);
  fly({ x: x + wide / 2, y: y + high / 2, side: Math.min(width / wide, height / high) * 0.9 });
}
export const showAll = () => { fly(allView()); };

/** Around a point of the screen. @param {number} factor @param {number} [x] @param {number} [y] */
export function zoom(factor, x = width / 2, y = height / 2) {
  const side = Math.max(lay.scale, Math.min(SIDE_MOST, view.side * factor)), shift = 1 / view.side - 1 / side;
  fly({ x: view.x + (x - width / 2) * shift, y: view.y + (y - height / 2) * shift, side }, true);
}
/** @param {number} x pixels @param {number} y */
export const move = (x, y) => { fly({ x: view.x + x / view.side, y: view.y + y / view.side, side: view.side }, true); };

/** One fixed point of the screen stays where it is. */
function step() {
  const { from, to, start } = flight, share = Math.min(1, (performance.now() - start) / FLIGHT_MS), eased = share * share * (3 - 2 * share);
  view.side = from.side * (to.side / from.side) ** eased;
  const same = Math.abs(to.side / from.side - 1) < 0.02, way = same ? eased : (1 / from.side - 1 / view.side) / (1 / from.side - 1 / to.side);
  view.x = from.x + (to.x - from.x) * way;
  view.y = from.y + (to.y - from.y) * way;
  if (share === 1)
    flight = null;
}

/* ---- what is in view ---- */

const edges = () => [view.x - width / 2 / view.side, view.y - height / 2 / view.side, view.x + width / 2 / view.side, view.y + height / 2 / view.side];
export const showsBytes = () => view.side >= BYTES_FROM;
/** Returns true if the last frame had hatched squares, whose state is unknown. */
export const showsUnknown = () => has_hatching;

/** Bytes of a square of the map: the smallest that can be seen. */
export function squareBytes() {
  let size = PAGE;
  const in_view = Math.min(grid.total, width * height / view.side / view.side);
  while (size * 16 <= lay.square && (Math.sqrt(size) * view.side * dpr < SQUARE_LEAST || in_view / size > SQUARES_MOST))
    size *= 16;
  return size;
}

/** Say what is needed to draw this. */
function moved() {
  is_dirty = true;
  const { wanted } = memory, size = squareBytes();
  wanted.cell = size;
  wanted.pages = [];
  wanted.tiles = new Map();
  if (showsBytes()) {
    eachSquare(lay, edges(), PAGE, (address) => { if (wanted.pages.length < PAGES_MOST) wanted.pages.push(address / PAGE); });
    if (wanted.pages.some((page) => !memory.pages.has(page)))
      askSoon();
  } else {
    let is_new = false;
    eachSquare(lay, edges(), Math.min(size * 256, lay.square), (address) => {
      const node = Math.floor(address / grid.node_bytes), number = Math.floor((address - node * grid.node_bytes) / size / 256);
      const numbers = wanted.tiles.get(node);
      if (!numbers)
        wanted.tiles.set(node, [number]);
      else if (numbers.at(-1) !== number && !numbers.includes(number))
        numbers.push(number);
      is_new ||= !memory.tiles.has(`${question()}/${node}:${number}`);
    });
    if (is_new)
      askSoon();
  }
  calls.moved();
}

/* ---- drawing ---- */

/** Called for each square, up to some hundred thousand times for a picture.
 *  @param {number} x @param {number} y @param {number} side in the map @param {number} colour @param {number} owner @param {boolean} [hatched] */
function fillSquare(x, y, side, colour, owner, hatched = false) {
  const scale = view.side * dpr, left = width / 2 * dpr - view.x * scale, top = height / 2 * dpr - view.y * scale, wide = image.width;
  const x0 = Math.max(0, Math.round(x * scale + left)), x1 = Math.min(wide, Math.round((x + side) * scale + left)); // shared edges are rounded in the same way
  const y0 = Math.max(0, Math.round(y * scale + top)), y1 = Math.min(image.height, Math.round((y + side) * scale + top));
  has_hatching ||= hatched;
  for (let row = y0; row < y1; row++) {
    for (let at = row * wide + x0, end = row * wide + x1; at < end; at++) {
      pixels[at] = colour;
      owners[at] = owner;
    }
    for (let at = x0; hatched && at < x1; at++) {
      if ((at + row) % Math.round(8 * dpr) < dpr)
        pixels[row * wide + at] = colours.hatch;
    }
  }
}

function drawSquares() {
  const size = squareBytes(), key = question(), of_tile = size * 256;
  let from = 0, end = 0, /** @type {Uint8Array | undefined} */ tile; // of addresses
  eachSquare(lay, edges(), size, (address, x, y, side) => {
    if (address < from || address >= end) {
      const node = Math.floor(address / grid.node_bytes), base = node * grid.node_bytes, number = Math.floor((address - base) / of_tile);
      from = base + number * of_tile;
      end = Math.min(from + of_tile, base + grid.node_bytes);
      tile = memory.tiles.get(`${key}/${node}:${number}`);
    }
    const shade = grid.is_moment_missing ? UNKNOWN : tile ? tile[(address - from) / size] : NEVER, owner = regionAt(address) + 1;
    if (shade !== OUTSIDE)
      fillSquare(x, y, side, shade === NEVER && !owner ? colours.free : colours.shade[shade], owner, shade === UNKNOWN);
  });
}

/** @param {number} value @param {boolean} is_number */
const colourOf = (value, is_number) => {
  if (value === 0)
    return colours.zero;
  return is_number ? colours.number : value >= 32 && value < 127 || value === 10 || value === 9 ? colours.text : colours.other;
};

function drawBytes() {
  const now = performance.now(), gap = view.side >= 8 ? 1 / view.side : 0;
  let number = -1, /** @type {ReturnType<typeof memory.pages.get>} */ page;
  eachSquare(lay, edges(), 1, (address, x, y) => {
    const offset = address % PAGE, owner = regionAt(address);
    if ((address - offset) / PAGE !== number) {
      number = (address - offset) / PAGE;
      page = memory.pages.get(number);
    }
    const is_number = owner >= 0 && grid.regions[owner].type !== null;
    const colour = !page ? colours.free : page.lit[offset] > now ? colours.lit : colourOf(page.bytes[offset], is_number);
    fillSquare(x, y, 1 - gap, colour, owner + 1, page ? !page.known : grid.is_moment_missing);
  });
}

/** Lines where another region begins. */
function drawEdges() {
  const { width: wide, height: high } = image;
  for (let i = wide + 1; i < wide * high; i++) {
    if (owners[i] !== owners[i - 1] || owners[i] !== owners[i - wide])
      pixels[i] = colours.edge;
  }
}

function drawText() {
  if (view.side < TEXT_FROM)
    return;
  const small = Math.max(9, Math.min(17, view.side * 0.5) * 0.7), now = performance.now();
  context.textAlign = "center";
  context.textBaseline = "middle";
  eachSquare(lay, edges(), 1, (address, x, y) => {
    const page = memory.pages.get(Math.floor(address / PAGE)), offset = address % PAGE;
    if (!page?.known)
      return;
    const value = page.bytes[offset], [left, top] = toScreen(x, y), is_lit = page.lit[offset] > now, letters = view.side >= LETTERS_FROM && value !== 0;
    context.fillStyle = is_lit ? colours.css["lit-ink"] : value ? colours.css.ink : colours.css.strong;
    context.font = `${Math.min(17, view.side * 0.5)}px ${colours.css.mono}`;
    context.fillText(value.toString(16).padStart(2, "0"), left + view.side / 2, top + view.side * (letters ? 0.36 : 0.52));
    if (!letters)
      return;
    const letter = value >= 32 && value < 127 ? String.fromCharCode(value) : "·";
    context.font = `${small}px ${colours.css.mono}`;
    context.fillStyle = is_lit ? colours.css["lit-ink"] : colours.css.muted;
    context.fillText(view.side >= 40 ? `${letter} ${value}` : letter, left + view.side / 2, top + view.side * 0.75);
  });
}

/** The 256 bytes in the middle, with the addresses of their rows and columns. */
function drawRulers() {
  const address = middle();
  if (view.side < RULERS_FROM || address < 0)
    return;
  const first = address - address % 256, [x, y] = toScreen(...place(lay, first)), side = 16 * view.side;
  context.strokeStyle = colours.css.accent;
  context.lineWidth = 1.5;
  context.strokeRect(x - 1, y - 1, side + 1, side + 1);
  context.font = `11px ${colours.css.mono}`;
  context.textBaseline = "middle";
  const wide = context.measureText(hex(first, grid.digits)).width + 10, left = Math.max(0, x - wide - 3), top = Math.max(0, y - 19);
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

/** Finds where each region in view can have its name: the highest of its widest rows of pixels, as far as the name needs the width.
 *  @param {(owner: number) => number} widthOf the name @returns {Map<number, {x: number, y: number, wide: number}>} by owner, in CSS pixels */
function findLabelSpots(widthOf) {
  const spots = new Map(), { width: wide, height: high } = image, step = Math.round(3 * dpr);
  for (let y = 0; y < high - LABEL_HIGH * dpr; y += step) {
    for (let x = 0, end = 1; x < wide; x = end++) {
      const owner = owners[y * wide + x];
      while (end < wide && owners[y * wide + end] === owner)
        end++;
      const run = owner && end - x >= LABEL_FROM * dpr ? Math.min((end - x) / dpr, widthOf(owner)) : 0;
      if (run > (spots.get(owner)?.wide ?? 0) + 1)
        spots.set(owner, { x: x / dpr, y: y / dpr, wide: run });
    }
  }
  return spots;
}

/** Labels regions, the largest first. A name that would cover another one is left out. */
function drawRegionNames() {
  context.font = `600 ${width < 500 ? 10 : 12}px ${colours.css.sans}`;
  context.textAlign = "left";
  context.textBaseline = "middle";
  const widths = new Map(), measure = (/** @type {string} */ text) => context.measureText(text).width + 8, /** @type {number[][]} */ taken = [];
  const widthOf = (/** @type {number} */ owner) => widths.get(owner) ?? widths.set(owner, measure(grid.regions[owner - 1].name) + 4).get(owner);
  for (const [owner, spot] of [...findLabelSpots(widthOf)].sort(([a], [b]) => grid.regions[b - 1].bytes - grid.regions[a - 1].bytes)) {
    let text = visible(grid.regions[owner - 1].name);
    while (measure(text) > Math.max(spot.wide, LABEL_WIDE))
      text = `${text.slice(0, -2)}…`;
    const wide = measure(text), x = Math.min(spot.x + 2, width - wide), y = spot.y + 1;
    if (taken.some(([left, top, right]) => x < right && x + wide > left && Math.abs(y - top) < LABEL_HIGH))
      continue;
    taken.push([x, y, x + wide]);
    context.globalAlpha = 0.92;
    context.fillStyle = colours.css.surface;
    context.beginPath();
    context.roundRect(x, y, wide, LABEL_HIGH, 4);
    context.fill();
    context.globalAlpha = 1;
    context.fillStyle = colours.css.ink;
    context.fillText(text, x + 4, y + LABEL_HIGH / 2 + 0.5);
  }
}

function drawNodeNames() {
  if (lay.nodes > 12 && isAll())
    return;
  const load = isLive() && !grid.moment ? grid.seconds.at(-1).nodes : [];
  context.textBaseline = "alphabetic";
  for (let node = 0; node < lay.nodes; node++) {
    const [x, y] = toScreen(...nodeAt(lay, node)), wide = lay.node_width * view.side;
    if (y < 20 || y > height + 20 || x > width || x + wide < 0)
      continue;
    const state = load[node];
    context.textAlign = "left";
    context.fillStyle = colours.css.ink;
    context.font = `600 12px ${colours.css.sans}`;
    context.fillText(`node ${node}`, x, y - 8);
    context.font = `12px ${colours.css.sans}`;
    context.textAlign = "right";
    const is_up = !state || state.state === "up", reason = state?.state === "restoring" ? "not serving" : state?.state; // or its memory is lost
    context.fillStyle = is_up ? colours.css.muted : colours.css.bad;
    if (state && (!is_up || (wide > 130 && !state.partial)))
      context.fillText(is_up ? `${count(state.operations)} ops/s` : `▲ ${wide > 150 ? reason : ""}`, x + wide, y - 8);
  }
}

function draw() {
  if (flight) {
    step();
    moved();
  }
  if (!is_dirty)
    return;
  is_dirty = has_hatching = false;
  pixels.fill(colours.surface);
  owners.fill(0);
  if (showsBytes())
    drawBytes();
  else
    drawSquares();
  if (!showsBytes() || view.side < 8)
    drawEdges();
  context.setTransform(1, 0, 0, 1, 0, 0);
  context.putImageData(image, 0, 0);
  context.setTransform(dpr, 0, 0, dpr, 0, 0);
  drawText();
  drawRulers();
  if (!showsBytes())
    drawRegionNames();
  drawNodeNames();
  calls.drawn();
}

/* ---- life ---- */

export const redraw = () => { is_dirty = true; };
export const recolour = () => { colours = readColours(); is_dirty = true; };
/** The scale from little to much, for the legend. */
export const ramp = () => colours.ramp;
/** Colours of bytes, by what they are. */
export const kinds = () => Object.entries(colours.kinds);

export function resize() {
  const box = $("stage").getBoundingClientRect(), was_all = !lay || isAll(), at = lay && !was_all ? middle() : -1;
  dpr = Math.min(2, devicePixelRatio || 1);
  width = Math.max(50, box.width);
  height = Math.max(50, box.height);
  canvas.width = Math.round(width * dpr);
  canvas.height = Math.round(height * dpr);
  image = context.createImageData(canvas.width, canvas.height);
  pixels = new Uint32Array(image.data.buffer);
  owners = new Uint16Array(pixels.length);
  lay = arrange(grid.nodes, grid.node_bytes, width, height);
  if (was_all || at < 0) {
    fly(allView(), true);
  } else {
    const [x, y] = place(lay, at);
    fly({ x, y, side: view.side }, true);
  }
  draw(); // at once: to set the size has emptied it
}

export function openMap() {
  canvas = $("map");
  const found = canvas.getContext("2d", { alpha: false });
  if (!found)
    throw new Error("this browser has no canvas");
  context = found;
  recolour();
  resize();
  new ResizeObserver(resize).observe($("stage"));
  let faded = 0;
  const frame = () => {
    const now = performance.now();
    if (showsBytes() && faded < memory.lit_until && now > faded + FADE_MS) {
      is_dirty = true; // what has changed is lit for a while
      faded = now;
    }
    draw();
    requestAnimationFrame(frame);
  };
  requestAnimationFrame(frame);
}

/** What is at an address, for people. @param {number} address */
export function describe(address) {
  if (address < 0)
    return "";
  const region = grid.regions[regionAt(address)], node = Math.floor(address / grid.node_bytes);
  return `${hex(address, grid.digits)}  node ${node}, ${region ? `${region.name} + ${bytes(address - region.at)}` : "no region"}`;
}
