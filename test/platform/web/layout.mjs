// SPDX-License-Identifier: Apache-2.0
/** Checks that addresses and map positions correspond one to one, for grids of any size. */
import assert from "node:assert/strict";
import {test} from "node:test";
import {addressAt, arrange, boundingBox, eachSquare, positionOf} from "../../../src/cli/web/page/layout.js";

const MIB = 1 << 20,
    GRIDS = [
        [1, MIB],
        [3, 64 * MIB],
        [3, 12 * MIB + 4096],
        [256, 16 * 1024 * MIB],
        [12, 2 ** 40],
        [1, 4096],
        [5, 3 * 4096],
    ];

/** A fixed seed makes the test deterministic. */
let state = 20261223;
const random = (below) => {
    state = (state * 1103515245 + 12345) % 2 ** 31;
    return Math.floor((state / 2 ** 31) * below);
};

for (const [nodes, bytes] of GRIDS) {
    const layout = arrange(nodes, bytes, 1000, 700),
        total = nodes * bytes;
    test(`${nodes} nodes of ${bytes} bytes`, () => {
        for (const address of [0, 1, 255, total - 1, bytes - 1, ...Array.from({length: 3000}, () => random(total))]) {
            const [x, y] = positionOf(layout, address);
            assert.equal(addressAt(layout, x + 0.5, y + 0.5), address);
            assert.ok(x >= 0 && y >= 0 && x < layout.width && y < layout.height);
        }
        assert.ok(
            layout.width * layout.scale <= 1000 && layout.height * layout.scale <= 701,
            "all of it fits on the screen",
        );
        assert.equal(addressAt(layout, -1, -1), -1);
        assert.equal(addressAt(layout, layout.width + 1, 1), -1);
    });
    test(`squares of ${nodes} nodes of ${bytes} bytes`, () => {
        const size = Math.max(4096, layout.square / 256),
            seen = [];
        eachSquare(layout, [0, 0, layout.width, layout.height], size, (address, x, y) => {
            assert.deepEqual(positionOf(layout, address), [x, y]);
            seen.push(address);
        });
        const each = layout.square < size ? layout.square : size;
        assert.equal(seen.length, nodes * Math.ceil(bytes / each));
        assert.deepEqual(
            seen,
            [...seen].sort((a, b) => a - b),
        );
    });
}

test("a range lies in what is shown for it", () => {
    const layout = arrange(3, 64 * MIB, 1000, 700);
    for (let i = 0; i < 2000; i++) {
        const from = random(3 * 64 * MIB - 5000),
            end = from + 1 + random(5000),
            [x, y, width, height] = boundingBox(layout, from, end);
        for (const address of [from, end - 1, from + random(end - from)]) {
            const [byte_x, byte_y] = positionOf(layout, address);
            assert.ok(
                byte_x >= x && byte_x < x + width && byte_y >= y && byte_y < y + height,
                `${address} of ${from} to ${end}`,
            );
        }
    }
});
