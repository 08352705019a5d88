// SPDX-License-Identifier: Apache-2.0
// Tests transactions that atomically change dictionaries, queues and raw memory, against real servers.
import assert from "node:assert/strict";
import {describe, test} from "node:test";
import type {Job, Queue} from "../src/index.js";
import {createAnyRegion, failure, PATIENCE, TestGrid, until} from "./lib.js";

const MIB = 1 << 20,
    WORD = 8 * MIB - (1 << 19), // below the region directory
    NONE = {waiting: 0, delayed: 0, taken: 0, failed: 0};

async function take<Value>(queue: Queue<Value>): Promise<Job<Value>> {
    const job = await queue.take({waitMs: PATIENCE});
    assert.ok(job);
    return job;
}

describe("transactions with steps", () => {
    const shared = TestGrid.shared({nodes: 1, segment_size: 8 * MIB});

    test(
        "complete a job atomically with its changes",
        shared(async (grid) => {
            const mails = grid.jobs<string>("mails"),
                sent = grid.dict("sent"),
                counts = grid.dict<number>("counts");
            await mails.put("ana");
            const job = await take(mails);
            const transaction = grid
                .transaction()
                .done(job)
                .set(sent, "ana", {n: 1}, {ifAbsent: true})
                .add(counts, "all")
                .compareWord(WORD, 0)
                .add(WORD, 7)
                .put(mails, "next")
                .delete(sent, "bo")
                .add(counts, "real", 0.5);
            assert.deepEqual(await transaction.commit(), {
                committed: true,
                reads: [],
                befores: [0n],
                steps: [true, true, 1, 2, false, 0.5],
            });
            assert.ok(job.lost.aborted);
            assert.deepEqual(
                [await sent.get("ana"), await counts.get("all"), await mails.counts()],
                [{n: 1}, 1, {...NONE, waiting: 1}],
            );
            const late = await grid.transaction().add(counts, "all").done(job).commit();
            assert.ok(!late.committed);
            assert.deepEqual([late.refused?.step, late.refused?.reason], [1, "jobLost"]);
            assert.match(late.refused!.text, /^step 1, job 1 of mails: it is done, or .*; nothing was changed$/);
            const present = await grid.transaction().set(sent, "ana", 2, {ifAbsent: true}).commit();
            assert.equal(!present.committed && present.refused?.reason, "present");
            const differs = await grid.transaction().add(counts, "all").compareWord(WORD, 0).commit();
            assert.ok(!differs.committed && !differs.refused && differs.compares[0]!.result === "differed");
            assert.equal(
                (await failure(grid.transaction().add(counts, "all").commit({waitMs: 1}))).status,
                "INVALID_ARGUMENT",
            );
            assert.throws(() => grid.transaction().add(counts, "all", "1" as unknown as number), TypeError);
            assert.equal(await counts.get("all"), 1);
        }),
    );

    test(
        "send all their items when the first is a set()",
        shared(async (grid) => {
            const people = grid.dict<string>("people"),
                startWithSet = (value: string) => grid.transaction().set(people, "ana", value);
            assert.equal((await startWithSet("refused").compareWord(WORD, 1).commit()).committed, false);
            assert.equal(await people.get("ana"), undefined);
            await startWithSet("written").writeWord(WORD, 5).commitOrThrow();
            assert.deepEqual((await startWithSet("added").add(WORD, 1).commitOrThrow()).befores, [5n]);
            assert.equal((await startWithSet("read").read(WORD, 8).commitOrThrow()).reads[0]!.readBigUInt64LE(), 6n);
            await startWithSet("first").set(people, "bo", "second").commitOrThrow();
            assert.deepEqual([await people.get("ana"), await people.get("bo")], ["first", "second"]);
        }),
    );

    test(
        "grow full regions, and reopen dropped ones",
        shared(async (grid) => {
            const one = grid.dict<string | number>("one", {size: MIB}),
                other = grid.dict<number>("other", {size: MIB});
            for (let round = 0; round < 60; round++) {
                const transaction = grid.transaction().add(other, "turns");
                for (let number = 0; number < 20; number++)
                    transaction.set(one, `${round} ${number}`, "x".repeat(1500));
                assert.ok((await transaction.commit()).committed);
            }
            assert.deepEqual([await one.count(), await other.get("turns")], [1200, 60]);
            await grid.dropRegion("dict/other");
            const result = await grid.transaction().add(one, "n").add(other, "turns").commit();
            assert.deepEqual(result.committed && result.steps, [1, 1]);
        }),
    );
});

describe("transactions with steps on several nodes", () => {
    const shared = TestGrid.shared({nodes: 3, segment_size: 8 * MIB});

    test(
        "apply all changes or none",
        shared(async (grid) => {
            for (const [node, name] of ["dict/stock", "dict/orders", "jobs/mails", "log/events"].entries())
                await createAnyRegion(grid, name, {length: MIB, alignment: 65536, node: node % 3});
            const stock = grid.dict<number>("stock"),
                orders = grid.dict("orders"),
                mails = grid.jobs<string>("mails");
            const events = grid.log<string>("events"),
                word = 5 * MIB;
            const order = (customer: string) =>
                grid
                    .transaction()
                    .add(stock, "apples", -1)
                    .set(orders, customer, {apples: 1}, {ifAbsent: true})
                    .put(mails, customer)
                    .append(events, customer)
                    .compareWord(word, 0)
                    .add(word + 8 * MIB, 1);
            assert.deepEqual(await order("ana").commit(), {
                committed: true,
                reads: [],
                befores: [0n],
                steps: [-1, true, 1, 1],
            });
            const again = await order("ana").commit();
            assert.deepEqual(!again.committed && [again.refused?.step, again.refused?.reason], [1, "present"]);
            await grid.fetchAdd(word, 1);
            const differs = await order("bo").commit();
            assert.ok(!differs.committed && !differs.refused && differs.compares[0]!.result === "differed");
            assert.deepEqual(
                [await stock.get("apples"), await orders.count(), await mails.counts(), (await events.state()).last],
                [-1, 1, {...NONE, waiting: 1}, 1],
            );
            const job = await take(mails),
                done = await grid.transaction().done(job).delete(orders, "ana").commit();
            assert.deepEqual(done.committed && done.steps, [true, true]);
        }),
    );

    test(
        "grow full regions",
        shared(async (grid) => {
            const all = grid.dict<string>("all", {size: 3 * MIB, nodes: "all"});
            for (let round = 0; round < 60; round++) {
                const transaction = grid.transaction();
                for (let number = 0; number < 60; number++)
                    transaction.set(all, `${round} ${number}`, "x".repeat(1500));
                assert.ok((await transaction.commit()).committed);
            }
            assert.equal(await all.count(), 3600);
        }),
    );

    test(
        "all commit when hundreds use the same keys",
        shared(async (grid) => {
            for (const [node, name] of ["dict/one", "dict/two"].entries())
                await createAnyRegion(grid, name, {length: MIB, alignment: 65536, node});
            const one = grid.dict<number>("one"),
                two = grid.dict<number>("two"),
                count = 300;
            const results = await Promise.all(
                Array.from({length: count}, () => grid.transaction().add(one, "n").add(two, "n").commit()),
            );
            assert.deepEqual(
                results.map((result) => result.committed && result.steps![0]).sort((a, b) => Number(a) - Number(b)),
                Array.from({length: count}, (_, i) => i + 1),
            );
            assert.deepEqual([await one.get("n"), await two.get("n")], [count, count]);
        }),
    );

    test("report outdated servers", () =>
        TestGrid.withClient({nodes: 2, segment_size: 8 * MIB, tls: false, unknown: ["prepare_steps"]}, async (grid) => {
            const all = grid.dict("all", {nodes: 2}),
                transaction = grid.transaction();
            for (let i = 0; i < 20; i++) transaction.set(all, String(i), i);
            const {status, message, node} = await failure(transaction.commit());
            assert.deepEqual([status, node], ["UNIMPLEMENTED", 0]);
            assert.match(message, /upgrade the servers first/);
            assert.equal(await all.count(), 0);
        }));

    test(
        "are applied exactly once across server crashes",
        shared(async (grid, servers) => {
            const money = grid.dict<number>("money", {size: 3 * MIB, nodes: "all"}),
                accounts = 20,
                workers = 6,
                each = 60;
            let done = 0;
            const work = Promise.all(
                Array.from({length: workers}, async (_, worker) => {
                    for (let i = 0; i < each; i++, done++) {
                        const from = (worker + i) % accounts,
                            to = (worker + 7 * i + 1) % accounts;
                        const transaction = grid
                            .transaction()
                            .add(money, `account ${from}`, -1)
                            .add(money, `account ${to}`, 1)
                            .add(money, `worker ${worker}`);
                        assert.ok((await transaction.commit()).committed);
                    }
                }),
            );
            for (let node = 0; node < 3; node++) {
                await Promise.race([work, until(() => done >= ((node + 1) * workers * each) / 4)]);
                await servers.do("kill", node);
                await servers.do("start", node);
            }
            await work;
            const found = new Map<string, number>();
            for await (const [key, value] of money) found.set(key, value);
            const sum = (kind: string) =>
                [...found].reduce((all, [key, value]) => all + (key.startsWith(kind) ? value : 0), 0);
            assert.deepEqual([sum("account"), sum("worker")], [0, workers * each]);
        }),
    );
});
