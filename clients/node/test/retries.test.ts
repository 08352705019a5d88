// SPDX-License-Identifier: Apache-2.0
// Tests which requests are retried after a region has changed, and which must not be.
import assert from "node:assert/strict";
import {describe, test} from "node:test";
import type {Grid} from "../src/index.js";
import {disableProbe, failure, TestGrid} from "./lib.js";

/** Drops the response to the next transaction. Then closes the client's sessions at the node, runs `action`, and cuts
 *  the connection, so that the client resends. */
function dropResponse(grid: Grid, other: Grid, action: () => Promise<unknown>): Promise<void> {
    const conn = grid["context"].conn(0),
        take = conn["takeResponse"].bind(conn);
    disableProbe(grid);
    return new Promise<void>((resolve) => {
        conn["takeResponse"] = (response) => {
            if (response.result.case !== "transaction") return take(response);
            conn["takeResponse"] = take;
            resolve();
            return true;
        };
    }).then(async () => {
        for (const {number: session, generation} of conn.sessions["sessions"])
            await other["access"]().request(
                0,
                {case: "closeSession", value: {session, generation}},
                "closeSession",
                {},
            );
        await action();
        conn["onLost"]({status: "UNAVAILABLE", text: "the test has cut the connection"});
    });
}

describe("when regions change", () => {
    const shared = TestGrid.shared({nodes: 1, segment_size: "16MiB"});

    for (const variant of ["alone", "in a transaction"]) {
        test(
            `a step ${variant} is not retried if its outcome is unknown`,
            shared(async (grid, servers) => {
                const visits = grid.dict("visits", {size: 1 << 20}),
                    other = await servers.open();
                try {
                    await visits.add("n");
                    const [error] = await Promise.all([
                        failure(variant === "alone" ? visits.add("n") : grid.transaction().add(visits, "n").commit()),
                        dropResponse(grid, other, () => other.dropRegion("dict/visits")),
                    ]);
                    assert.deepEqual(
                        [error.status, error.isOutcomeUnknown, await visits.get("n")],
                        ["UNAVAILABLE", true, undefined],
                    );
                    assert.match(error.message, /it may have been done/);
                } finally {
                    await other.close();
                }
            }),
        );
    }

    test(
        "a transaction is retried even if another call has already verified the new epoch",
        shared(async (grid, servers) => {
            const counter = await grid.createRegion("counter", {length: 8}),
                fetchAdd = grid.fetchAdd.bind(grid),
                other = await servers.open();
            grid.fetchAdd = async (...given) => {
                grid.fetchAdd = fetchAdd;
                await other.createRegion("other", {length: 8});
                return await fetchAdd(...given).finally(() => counter.read());
            };
            try {
                assert.deepEqual([await counter.fetchAdd(0, 1), await counter.fetchAdd(0, 1)], [0n, 1n]);
            } finally {
                await other.close();
            }
        }),
    );
});
