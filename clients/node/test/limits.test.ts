// SPDX-License-Identifier: Apache-2.0
// Tests that a call that exceeds a limit does not affect the client's other calls.
import assert from "node:assert/strict";
import {describe, test} from "node:test";
import {Grid} from "../src/index.js";
import {createAnyRegion, disableProbe, failure, PATIENCE, TestGrid, until} from "./lib.js";

const MIB = 1 << 20;

describe("limits", () => {
    const shared = TestGrid.shared({nodes: 2, segment_size: 16 * MIB});

    test(
        "oversized requests are rejected, and the connection stays open",
        shared(async (grid) => {
            for (const [node, name] of ["dict/one", "dict/two"].entries())
                await createAnyRegion(grid, name, {length: MIB, alignment: 65536, node});
            const one = grid.dict("one"),
                two = grid.dict("two"),
                key = "k".repeat(grid.config.maxMessage + MIB),
                conn = grid["context"].conn(0);
            const fill = (transaction = grid.transaction()) => {
                for (let i = 0; i <= grid.config.maxMessage / MIB; i++)
                    transaction.set(one, String(i), Buffer.alloc(MIB));
                return transaction.commit();
            };
            disableProbe(grid);
            await one.count();
            const {epoch} = conn;
            for (const call of [
                fill,
                () => fill(grid.transaction().add(two, "n")),
                () => one.get(key),
                () => one.set(key, 1),
                () => one.delete(key),
            ]) {
                const error = await failure(call());
                assert.deepEqual([error.status, error.isOutcomeUnknown], ["INVALID_ARGUMENT", false]);
                assert.match(error.message, /max_message/);
            }
            assert.deepEqual([await one.count(), await two.add("n"), conn.epoch], [0, 1, epoch]);
        }),
    );

    test(
        "a number that the protocol cannot represent fails only its own call",
        shared(async (grid) => {
            const counts = grid.dict("counts"),
                limiter = grid.limiter("limiter", 10),
                mails = grid.jobs("mails");
            for (const call of [
                () => limiter.allow("a", 1.5),
                () => limiter.allow("a", -1),
                () => limiter.allow("a", NaN),
                () => grid.limiter("limiter", 2 ** 32).allow("a"),
                () => counts.set("a", 1, {expireMs: 2 ** 64}),
                () => mails.put(1, {delayMs: 2 ** 64}),
                () =>
                    grid
                        .transaction()
                        .add(counts, "n")
                        .put(mails, 1, {delayMs: 2 ** 64})
                        .commit(),
            ]) {
                const error = await failure(call());
                assert.deepEqual([error.status, error.isOutcomeUnknown], ["INVALID_ARGUMENT", false], String(call));
            }
            assert.deepEqual(
                [await counts.add("n"), (await mails.counts()).delayed, (await limiter.allow("a")).left],
                [1, 0, 9],
            );
        }),
    );

    test(
        "a value longer than the client's max_message can be read",
        shared(async (grid) => {
            const value = Buffer.alloc(MIB, 7),
                config = {...grid.config, maxMessage: MIB / 4};
            const small = Reflect.construct(Grid, [config, {timeoutMs: PATIENCE, connectTimeoutMs: PATIENCE}]) as Grid;
            try {
                await grid.dict("long", {size: 4 * MIB}).set("x", value);
                assert.deepEqual(await small.dict("long").get("x"), value);
            } finally {
                await small.close();
            }
        }),
    );

    test("hundreds of idle workers do not block other calls", () =>
        TestGrid.withClient({nodes: 1, segment_size: 8 * MIB}, async (grid) => {
            const mails = grid.jobs("mails"),
                count = 600,
                conn = grid["context"].conn(0);
            await mails.counts();
            const workers = Promise.all(
                Array.from({length: count}, async () => (await mails.take({waitMs: Infinity}))!.done()),
            );
            // wait until all calls are blocked at the node, rather than queued for a lane
            await until(() => conn["underWay"].size >= count);
            for (let i = 0; i < count; i += 100) await Promise.all(Array.from({length: 100}, () => mails.put(i)));
            await workers;
        }));
});
