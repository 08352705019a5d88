// SPDX-License-Identifier: Apache-2.0
// Tests which requests are retried after a region has changed, and which must not be.
import assert from "node:assert/strict";
import {describe, test} from "node:test";
import {fail, McompError} from "../src/base/errors.js";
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

/** Drops the response to the next write, runs `action`, and only then lets the client see a lost connection. */
async function loseWriteResponse(grid: Grid, action: () => Promise<unknown>): Promise<void> {
    const conn = grid["context"].conn(0),
        take = conn["takeResponse"].bind(conn),
        onLost = conn["onLost"].bind(conn);
    disableProbe(grid);
    await new Promise<void>((resolve) => {
        conn["takeResponse"] = (response) => {
            if (response.result.case !== "write") return take(response);
            conn["takeResponse"] = take;
            resolve();
            return true;
        };
    });
    conn["onLost"] = () => {};
    await action();
    conn["onLost"] = onLost;
    onLost({status: "UNAVAILABLE", text: "the test has cut the connection"});
}

describe("when regions change", () => {
    const shared = TestGrid.shared({nodes: 1, segment_size: "16MiB"});

    test(
        "endless retries end by the deadline, with their reason",
        shared(async (grid) => {
            const dict = grid.dict("moving", {size: 1 << 20}),
                region = await grid.createRegion("r", {length: 8});
            await Promise.all([dict.set("a", 1), region.read()]);
            // These stubs answer without the node, so that its speed does not matter.
            const header = await grid.read(grid.size - 4096n, 40),
                options = {timeoutMs: 30};
            grid.read = async () => Buffer.from(header.fill(header[16]! + 1, 16, 17)); // the directory's generation
            grid.readInto = async () => {};
            grid["ask"] = (_, op) =>
                Promise.reject(
                    op?.case === "lookUp" ? fail("UNIMPLEMENTED", "too old") : fail("NOT_FOUND", "it has moved"),
                );
            region.verify = async () => {};
            dict["store"].invalidate = () => {};
            grid.transfer = (_, address) =>
                Promise.reject(
                    new McompError({
                        status: "ABORTED",
                        text: "new epoch",
                        ranges: [{address: BigInt(address), length: 8n, outcome: "notDone"}],
                    }),
                );
            const other = grid.dict("other");
            for (const [call, message] of [
                [() => dict.get("a", options), /it has moved/],
                [() => region.read(0, 8, options), /new epoch/],
                [() => grid.dropRegion("r", options), /keep changing the region directory/],
                [() => other.setMany({a: 1}, options), /keep changing the region directory/],
                [() => grid.transaction().set(other, "a", 1).commit(options), /keep changing the region directory/],
            ] as const)
                await assert.rejects(call(), {status: "DEADLINE_EXCEEDED", message});
        }),
    );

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
        "with retryWrites, an unanswered write is repeated in a new epoch, unless its region was dropped",
        shared(async (other, servers) => {
            const grid = await servers.open({retryWrites: true});
            try {
                const region = await grid.createRegion("data", {length: 3}),
                    read = async () => (await other.read(region.info.address, 3)).toString();
                await region.write(0, Buffer.from("old"));
                const restart = async () => {
                    await other.write(region.info.address, Buffer.from("old"));
                    await servers.do("kill", 0);
                    await servers.do("start", 0);
                };
                await Promise.all([loseWriteResponse(grid, restart), region.write(0, Buffer.from("new"))]);
                assert.equal(await read(), "new");

                const recreate = async () => {
                    await other.dropRegion("data");
                    await other.createRegion("data", {length: 3});
                };
                const [, error] = await Promise.all([
                    loseWriteResponse(grid, recreate),
                    failure(region.write(0, Buffer.from("bad"))),
                ]);
                assert.deepEqual([error.status, error.isOutcomeUnknown, await read()], ["NOT_FOUND", true, "\0\0\0"]);
            } finally {
                await grid.close();
            }
        }),
    );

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
