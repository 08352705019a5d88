// SPDX-License-Identifier: Apache-2.0
/** Maps grid addresses to coordinates in a layout of nested squares.
 *
 *  Each node is a sequence of large squares, wrapped into rows. Each hexadecimal digit of an address selects one of 4 × 4 subsquares, in row-major order.
 *  The last two digits select one of 16 × 16 bytes, so that text reads from left to right. The unit of length is the side of one byte's square. */

/** @typedef {{nodes: number, node_bytes: number, square: number, side: number, squares: number, columns: number, rows: number, node_columns: number,
 *             width: number, height: number, node_width: number, node_height: number, gap: number, head: number, scale: number}} Layout */

/** Arranges the nodes and their squares to fill a viewport of `width` × `height` pixels at the largest scale.
 *  @param {number} nodes @param {number} node_bytes @param {number} width @param {number} height @returns {Layout} */
export function arrange(nodes, node_bytes, width, height) {
  let square = 256;
  while (square * 256 <= node_bytes)
    square *= 16;
  const side = Math.sqrt(square), squares = Math.ceil(node_bytes / square), few = nodes <= 12;
  const head = few ? 30 : 6, gap = few ? 22 : 6, edge = 16;
  let best = { score: 0, px: 1, node_columns: 1, columns: 1 };
  for (let node_columns = 1; node_columns <= nodes; node_columns++) {
    const node_rows = Math.ceil(nodes / node_columns);
    for (let columns = 1; columns <= squares; columns++) {
      const rows = Math.ceil(squares / columns);
      const free_x = width - 2 * edge - (node_columns - 1) * gap, free_y = height - 2 * edge - node_rows * head;
      const px = Math.min(free_x / (node_columns * columns), free_y / (node_rows * rows));
      const score = px * (squares % columns ? 0.93 : 1);
      if (score > best.score)
        best = { score, px, node_columns, columns };
    }
  }
  const scale = best.px / side, rows = Math.ceil(squares / best.columns), node_width = best.columns * side, node_height = rows * side;
  return {
    nodes, node_bytes, square, side, squares, columns: best.columns, rows, node_columns: best.node_columns, node_width, node_height, scale,
    gap: gap / scale, head: head / scale,
    width: best.node_columns * node_width + (best.node_columns - 1) * gap / scale,
    height: Math.ceil(nodes / best.node_columns) * (node_height + head / scale),
  };
}

/** @param {Layout} lay @param {number} node @returns {[number, number]} */
export const nodeAt = (lay, node) => [
  node % lay.node_columns * (lay.node_width + lay.gap), Math.floor(node / lay.node_columns) * (lay.node_height + lay.head) + lay.head,
];

/** Returns the map coordinates of the byte at `address`. @param {Layout} lay @param {number} address @returns {[number, number]} */
export function positionOf(lay, address) {
  const node = Math.min(lay.nodes - 1, Math.floor(address / lay.node_bytes)), offset = address - node * lay.node_bytes;
  const number = Math.floor(offset / lay.square), [node_x, node_y] = nodeAt(lay, node);
  let rest = offset % lay.square, x = rest % 16, y = Math.floor(rest / 16) % 16;
  rest = Math.floor(rest / 256);
  for (let side = 16; rest > 0; side *= 4, rest = Math.floor(rest / 16)) {
    x += rest % 4 * side;
    y += (rest % 16 >> 2) * side;
  }
  return [node_x + number % lay.columns * lay.side + x, node_y + Math.floor(number / lay.columns) * lay.side + y];
}

/** Returns the address at the given map coordinates, or -1 if there is no memory there. @param {Layout} lay @param {number} x @param {number} y */
export function addressAt(lay, x, y) {
  const column = Math.floor(x / (lay.node_width + lay.gap)), row = Math.floor(y / (lay.node_height + lay.head)), node = row * lay.node_columns + column;
  if (column < 0 || column >= lay.node_columns || row < 0 || node >= lay.nodes)
    return -1;
  const [node_x, node_y] = nodeAt(lay, node), in_x = Math.floor(x - node_x), in_y = Math.floor(y - node_y);
  if (in_x >= lay.node_width || in_y < 0)
    return -1;
  const number = Math.floor(in_y / lay.side) * lay.columns + Math.floor(in_x / lay.side);
  let left = in_x % lay.side, top = in_y % lay.side, offset = left % 16 + top % 16 * 16;
  left = Math.floor(left / 16);
  top = Math.floor(top / 16);
  for (let factor = 256; left > 0 || top > 0; factor *= 16, left = Math.floor(left / 4), top = Math.floor(top / 4))
    offset += (top % 4 * 4 + left % 4) * factor;
  offset += number * lay.square;
  return number < lay.squares && offset < lay.node_bytes ? node * lay.node_bytes + offset : -1;
}

/** Returns [x, y, width, height] of the smallest square, or block of squares, that encloses an address range.
 *  @param {Layout} lay @param {number} from @param {number} end */
export function boundingBox(lay, from, end) {
  const last = end - 1, first_node = Math.floor(from / lay.node_bytes), last_node = Math.floor(last / lay.node_bytes);
  const [x, y] = nodeAt(lay, first_node), [last_x, last_y] = nodeAt(lay, last_node);
  if (first_node !== last_node)
    return y === last_y ? [x, y, last_x - x + lay.node_width, lay.node_height] : [0, y, lay.width, last_y - y + lay.node_height];
  const base = first_node * lay.node_bytes, first = Math.floor((from - base) / lay.square), final = Math.floor((last - base) / lay.square);
  if (first !== final) {
    const top = Math.floor(first / lay.columns), bottom = Math.floor(final / lay.columns), one = top === bottom;
    const left = one ? first % lay.columns : 0, across = one ? final - first + 1 : lay.columns;
    return [x + left * lay.side, y + top * lay.side, across * lay.side, (bottom - top + 1) * lay.side];
  }
  let size = 256;
  while (Math.floor((from - base) / size) !== Math.floor((last - base) / size))
    size *= 16;
  const side = Math.sqrt(size);
  return [...positionOf(lay, base + Math.floor((from - base) / size) * size), side, side];
}

/** Calls visit() for each square of `size` bytes that intersects the view, in address order.
 *  @param {Layout} lay @param {number[]} view left, top, right, bottom @param {number} size @param {(address: number, x: number, y: number, side: number) =>
 *  void} visit */
export function eachSquare(lay, [left, top, right, bottom], size, visit) {
  /** @param {number} address @param {number} bytes @param {number} side @param {number} x @param {number} y @param {number} end */
  const descend = (address, bytes, side, x, y, end) => {
    if (address >= end || x >= right || y >= bottom || x + side <= left || y + side <= top)
      return;
    if (bytes <= size) {
      visit(address, x, y, side);
      return;
    }
    const across = bytes === 256 ? 16 : 4, part = bytes === 256 ? 1 : bytes / 16, step = side / across;
    for (let i = 0; i < across * across; i++)
      descend(address + i * part, part, step, x + i % across * step, y + Math.floor(i / across) * step, end);
  };
  for (let node = 0; node < lay.nodes; node++) {
    const [x, y] = nodeAt(lay, node), base = node * lay.node_bytes;
    if (x >= right || y >= bottom || x + lay.node_width <= left || y + lay.node_height <= top)
      continue;
    for (let i = 0; i < lay.squares; i++)
      descend(base + i * lay.square, lay.square, lay.side, x + i % lay.columns * lay.side, y + Math.floor(i / lay.columns) * lay.side, base + lay.node_bytes);
  }
}
