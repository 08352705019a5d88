// SPDX-License-Identifier: Apache-2.0
/** Maps grid addresses to coordinates in a layout of nested squares.
 *
 *  Each node is a sequence of large squares, wrapped into rows. Each hexadecimal digit of an address selects one of 4 ×
 *  4 subsquares, in row-major order. The last two digits select one of 16 × 16 bytes, so that text reads from left to
 *  right. The unit of length is the side of one byte's square. */

/** @typedef {{nodes: number, node_bytes: number, square: number, side: number, squares: number, columns: number, rows:
 *  number, node_columns: number,
 *             width: number, height: number, node_width: number, node_height: number, gap: number, head: number, scale:
 *             number}} Layout */

/** Arranges the nodes and their squares to fill a viewport of `width` × `height` pixels at the largest scale.
 *  @param {number} nodes
 *  @param {number} node_bytes
 *  @param {number} width
 *  @param {number} height
 *  @returns {Layout} */
export function arrange(nodes, node_bytes, width, height) {
    let square = 256;
    while (square * 256 <= node_bytes) square *= 16;
    const side = Math.sqrt(square),
        squares = Math.ceil(node_bytes / square),
        few = nodes <= 12;
    const head = few ? 30 : 6,
        gap = few ? 22 : 6,
        edge = 16;
    let best = {score: 0, px: 1, node_columns: 1, columns: 1};
    for (let node_columns = 1; node_columns <= nodes; node_columns++) {
        const node_rows = Math.ceil(nodes / node_columns);
        for (let columns = 1; columns <= squares; columns++) {
            const rows = Math.ceil(squares / columns);
            const free_x = width - 2 * edge - (node_columns - 1) * gap,
                free_y = height - 2 * edge - node_rows * head;
            const px = Math.min(free_x / (node_columns * columns), free_y / (node_rows * rows));
            const score = px * (squares % columns ? 0.93 : 1);
            if (score > best.score) best = {score, px, node_columns, columns};
        }
    }
    const scale = best.px / side,
        rows = Math.ceil(squares / best.columns),
        node_width = best.columns * side,
        node_height = rows * side;
    return {
        nodes,
        node_bytes,
        square,
        side,
        squares,
        columns: best.columns,
        rows,
        node_columns: best.node_columns,
        node_width,
        node_height,
        scale,
        gap: gap / scale,
        head: head / scale,
        width: best.node_columns * node_width + ((best.node_columns - 1) * gap) / scale,
        height: Math.ceil(nodes / best.node_columns) * (node_height + head / scale),
    };
}

/** Returns the map coordinates of a node's top left corner.
 *  @param {Layout} layout
 *  @param {number} node
 *  @returns {[number, number]} */
export const nodeAt = (layout, node) => [
    (node % layout.node_columns) * (layout.node_width + layout.gap),
    Math.floor(node / layout.node_columns) * (layout.node_height + layout.head) + layout.head,
];

/** Returns the map coordinates of the byte at `address`.
 *  @param {Layout} layout
 *  @param {number} address
 *  @returns {[number, number]} */
export function positionOf(layout, address) {
    const node = Math.min(layout.nodes - 1, Math.floor(address / layout.node_bytes)),
        offset = address - node * layout.node_bytes;
    const number = Math.floor(offset / layout.square),
        [node_x, node_y] = nodeAt(layout, node);
    let rest = offset % layout.square,
        x = rest % 16,
        y = Math.floor(rest / 16) % 16;
    rest = Math.floor(rest / 256);
    for (let side = 16; rest > 0; side *= 4, rest = Math.floor(rest / 16)) {
        x += (rest % 4) * side;
        y += ((rest % 16) >> 2) * side;
    }
    return [
        node_x + (number % layout.columns) * layout.side + x,
        node_y + Math.floor(number / layout.columns) * layout.side + y,
    ];
}

/** Returns the address at the given map coordinates, or -1 if there is no memory there.
 *  @param {Layout} layout
 *  @param {number} x
 *  @param {number} y */
export function addressAt(layout, x, y) {
    const column = Math.floor(x / (layout.node_width + layout.gap)),
        row = Math.floor(y / (layout.node_height + layout.head));
    const node = row * layout.node_columns + column;
    if (column < 0 || column >= layout.node_columns || row < 0 || node >= layout.nodes) return -1;
    const [node_x, node_y] = nodeAt(layout, node),
        in_x = Math.floor(x - node_x),
        in_y = Math.floor(y - node_y);
    if (in_x >= layout.node_width || in_y < 0) return -1;
    const number = Math.floor(in_y / layout.side) * layout.columns + Math.floor(in_x / layout.side);
    let left = in_x % layout.side,
        top = in_y % layout.side,
        offset = (left % 16) + (top % 16) * 16;
    left = Math.floor(left / 16);
    top = Math.floor(top / 16);
    for (let factor = 256; left > 0 || top > 0; factor *= 16, left = Math.floor(left / 4), top = Math.floor(top / 4))
        offset += ((top % 4) * 4 + (left % 4)) * factor;
    offset += number * layout.square;
    return number < layout.squares && offset < layout.node_bytes ? node * layout.node_bytes + offset : -1;
}

/** Returns [x, y, width, height] of the smallest square, or block of squares, that encloses an address range.
 *  @param {Layout} layout
 *  @param {number} from
 *  @param {number} end */
export function boundingBox(layout, from, end) {
    const last = end - 1,
        first_node = Math.floor(from / layout.node_bytes),
        last_node = Math.floor(last / layout.node_bytes);
    const [x, y] = nodeAt(layout, first_node),
        [last_x, last_y] = nodeAt(layout, last_node);
    if (first_node !== last_node)
        return y === last_y
            ? [x, y, last_x - x + layout.node_width, layout.node_height]
            : [0, y, layout.width, last_y - y + layout.node_height];
    const base = first_node * layout.node_bytes,
        first = Math.floor((from - base) / layout.square),
        final = Math.floor((last - base) / layout.square);
    if (first !== final) {
        const top = Math.floor(first / layout.columns),
            bottom = Math.floor(final / layout.columns),
            one = top === bottom;
        const left = one ? first % layout.columns : 0,
            across = one ? final - first + 1 : layout.columns;
        return [x + left * layout.side, y + top * layout.side, across * layout.side, (bottom - top + 1) * layout.side];
    }
    let size = 256;
    while (Math.floor((from - base) / size) !== Math.floor((last - base) / size)) size *= 16;
    const side = Math.sqrt(size);
    return [...positionOf(layout, base + Math.floor((from - base) / size) * size), side, side];
}

/** Calls visit() for each square of `size` bytes that intersects the view, in address order.
 *  @param {Layout} layout
 *  @param {number[]} view left, top, right, bottom
 *  @param {number} size
 *  @param {(address: number, x: number, y: number, side: number) => void} visit */
export function eachSquare(layout, [left, top, right, bottom], size, visit) {
    /** @param {number} address
     *  @param {number} bytes
     *  @param {number} side
     *  @param {number} x
     *  @param {number} y
     *  @param {number} end */
    const descend = (address, bytes, side, x, y, end) => {
        if (address >= end || x >= right || y >= bottom || x + side <= left || y + side <= top) return;
        if (bytes <= size) {
            visit(address, x, y, side);
            return;
        }
        const across = bytes === 256 ? 16 : 4,
            part = bytes === 256 ? 1 : bytes / 16,
            step = side / across;
        for (let i = 0; i < across * across; i++)
            descend(address + i * part, part, step, x + (i % across) * step, y + Math.floor(i / across) * step, end);
    };
    for (let node = 0; node < layout.nodes; node++) {
        const [x, y] = nodeAt(layout, node),
            base = node * layout.node_bytes;
        if (x >= right || y >= bottom || x + layout.node_width <= left || y + layout.node_height <= top) continue;
        for (let i = 0; i < layout.squares; i++)
            descend(
                base + i * layout.square,
                layout.square,
                layout.side,
                x + (i % layout.columns) * layout.side,
                y + Math.floor(i / layout.columns) * layout.side,
                base + layout.node_bytes,
            );
    }
}
