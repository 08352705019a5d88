// SPDX-License-Identifier: Apache-2.0
// Tests the option protectStructures.
import assert from "node:assert/strict";
import {test} from "node:test";
import {TestGrid} from "./lib.js";

test("a write into a dictionary needs an option", () =>
    TestGrid.withClient({nodes: 1, segment_size: "16MiB"}, async (grid, servers) => {
        await grid.dict("d").set("a", 1);
        await assert.rejects(grid.write(0, Buffer.from("hello")), {status: "FAILED_PRECONDITION"});
        assert.equal(await grid.dict("d").get("a"), 1);
        const unset = await servers.open({protectStructures: null as never});
        await assert.rejects(
            unset.write(0, Buffer.from("hello")).finally(() => unset.close()),
            {status: "FAILED_PRECONDITION"},
        );
        const unprotected = await servers.open({protectStructures: false});
        await unprotected.write(0, Buffer.from("hello")).finally(() => unprotected.close());
    }));
