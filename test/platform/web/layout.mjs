// SPDX-License-Identifier: Apache-2.0
/** Each byte has one place on the map, and each place one byte, whatever the grid. */
import assert from "node:assert/strict";
import {test} from "node:test";
import {addressAt, arrange, boundingBox, eachSquare, positionOf} from "../../../src/cli/web/page/layout.js";

const MIB = 1 << 20, GRIDS = [[1, MIB], [3, 64 * MIB], [3, 12 * MIB + 4096], [256, 16 * 1024 * MIB], [12, 2 ** 40], [1, 4096], [5, 3 * 4096]];

/** The same numbers each time. */
let state = 20261223;
const random = (below) => {
    state = (state * 1103515245 + 12345) % 2 ** 31;
    return Math.floor(state / 2 ** 31 * below);
};

for (const [nodes, bytes] of GRIDS) {
    const lay = arrange(nodes, bytes, 1000, 700), total = nodes * bytes;
    test(`${nodes} nodes of ${bytes} bytes`, () => {
        for (const address of [0, 1, 255, total - 1, bytes - 1, ...Array.from({length: 3000}, () => random(total))]) {
            const [x, y] = positionOf(lay, address);
            assert.equal(addressAt(lay, x + 0.5, y + 0.5), address);
            assert.ok(x >= 0 && y >= 0 && x < lay.width && y < lay.height);
        }
        assert.ok(lay.width * lay.scale <= 1000 && lay.height * lay.scale <= 701, "all of it fits on the screen");
        assert.equal(addressAt(lay, -1, -1), -1);
        assert.equal(addressAt(lay, lay.width + 1, 1), -1);
    });
    test(`squares of ${nodes} nodes of ${bytes} bytes`, () => {
        const size = Math.max(4096, lay.square / 256), seen = [];
        eachSquare(lay, [0, 0, lay.width, lay.height], size, (address, x, y) => {
            assert.deepEqual(positionOf(lay, address), [x, y]);
            seen.push(address);
        });
        const each = lay.square < size ? lay.square : size;
        assert.equal(seen.length, nodes * Math.ceil(bytes / each));
        assert.deepEqual(seen, [...seen].sort((a, b) => a - b));
    });
}

test("a range lies in what is shown for it", () => {
    const lay = arrange(3, 64 * MIB, 1000, 700);
    for (let i = 0; i < 2000; i++) {
        const from = random(3 * 64 * MIB - 5000), end = from + 1 + random(5000), [x, y, width, height] = boundingBox(lay, from, end);
        for (const address of [from, end - 1, from + random(end - from)]) {
            const [byte_x, byte_y] = positionOf(lay, address);
            assert.ok(byte_x >= x && byte_x < x + width && byte_y >= y && byte_y < y + height, `${address} of ${from} to ${end}`);
        }
    }
});
