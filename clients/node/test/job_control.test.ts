// SPDX-License-Identifier: Apache-2.0
// Tests errors, backoff, lookups and schedules of jobs, beyond the scenarios that all clients share.
import assert from "node:assert/strict";
import {describe, test} from "node:test";
import {failure, TestGrid, until} from "./lib.js";

const MIB = 1 << 20,
    HOUR = 3600000;

describe("job queues", () => {
    const shared = TestGrid.shared({nodes: 1, segment_size: 16 * MIB});

    test(
        "record what a job has thrown",
        shared(async (grid) => {
            const mails = grid.jobs("mails", {attempts: 1, onError() {}});
            const cases = [
                [new RangeError("no \ud800"), "RangeError: no \ufffd"],
                [{code: 5}, "{ code: 5 }"],
                ["€".repeat(400), "€".repeat(333)],
            ] as const;
            for (const [thrown, text] of cases) {
                const number = await mails.put("x", {key: "k"});
                await (await mails.take())!.run(() => Promise.reject(thrown));
                const {state, key, error, failedAt} = (await mails.get(number))!;
                assert.deepEqual([state, key, error, failedAt instanceof Date], ["failed", "k", text, true]);
            }
        }),
    );

    test(
        "pause longer after each attempt",
        shared(async (grid) => {
            const mails = grid.jobs("mails", {pauseMs: HOUR, backoff: 3, maxPauseMs: 20 * HOUR, onError() {}});
            for (const [attempts, fullMs] of [
                [1, HOUR],
                [3, 9 * HOUR],
                [4, 20 * HOUR],
                [10000, 20 * HOUR],
            ] as const) {
                const delays = Array.from({length: 100}, () => mails["store"].retryAfter(attempts, "").delayMs);
                assert.ok(
                    delays.every((ms) => ms >= fullMs / 2 && ms <= fullMs) && new Set(delays).size > 1,
                    `attempt ${attempts}`,
                );
            }
            assert.deepEqual(
                [{pauseMs: 0, backoff: 2}, {pauseMs: 5 * HOUR}].map(
                    (options) => grid.jobs("q", options)["store"].retryAfter(10000, "").delayMs,
                ),
                [0, 5 * HOUR],
            );
            const number = await mails.put("x");
            await (await mails.take())!.run(() => Promise.reject(new Error("later")));
            assert.equal((await mails.get(number))?.state, "delayed");
            assert.throws(() => grid.jobs("mails", {backoff: 0.5}), {status: "INVALID_ARGUMENT"});
        }),
    );

    test(
        "do not let a lookup take a job from its worker",
        shared(async (grid) => {
            const mails = grid.jobs("mails", {leaseMs: HOUR}),
                number = await mails.put("x"),
                job = (await mails.take())!,
                found = (await mails.get(number))!;
            for (const call of [() => found.done(), () => found.retry(), () => found.run(() => {})])
                assert.equal((await failure(call())).status, "FAILED_PRECONDITION");
            assert.ok(await job.done());
        }),
    );

    test(
        "page through, retry and remove more failed jobs than one request lists",
        shared(async (grid) => {
            const mails = grid.jobs("mails", {attempts: 1, leaseMs: HOUR}),
                all = Array.from({length: 150}, (_, i) => i),
                numbers = new Set<number>();
            const failAll = () => Promise.all(all.map(async () => (await mails.take())!.retry()));
            await Promise.all(all.map((value) => mails.put(value)));
            await failAll();
            let page = await mails.failedPage();
            assert.equal(page.jobs.length, 100);
            page.jobs.forEach(({number}) => numbers.add(number));
            page = await mails.failedPage({cursor: page.cursor});
            page.jobs.forEach(({number}) => numbers.add(number));
            assert.deepEqual(
                [page.jobs.length, page.cursor, numbers.size, await mails.retryFailed()],
                [50, undefined, 150, 150],
            );
            await failAll();
            assert.deepEqual([await mails.removeFailed(), await mails.failed()], [150, []]);
            for (const options of [{limit: 0}, {cursor: "next"}, {cursor: "9".repeat(20)}])
                assert.equal((await failure(mails.failedPage(options))).status, "INVALID_ARGUMENT");
        }),
    );

    test(
        "schedule a job in each period, through an outage, until they are stopped",
        shared(async (grid, servers) => {
            const impatient = await servers.open({timeoutMs: 500}),
                reports = grid.jobs("reports"),
                stop = new AbortController();
            const waiting = async () => (await reports.counts()).waiting;
            // this period lasts until the year 2109
            const rare = [1, 2, 3].map(() => reports.schedule("rare", 0, 2 ** 42, {signal: stop.signal}));
            await until(async () => (await waiting()) > 0);
            stop.abort();
            await Promise.all(rare);
            assert.equal(await waiting(), 1);
            const often = impatient.jobs("reports").schedule("often", 0, 1000);
            await until(async () => (await waiting()) > 1);
            await servers.do("kill", 0);
            await failure(impatient.read(0, 1, {timeoutMs: 1600})); // lasts for a period and a timeout
            await servers.do("start", 0);
            const before = await waiting();
            await until(async () => (await waiting()) > before);
            await impatient.close();
            await often;
            assert.equal((await failure(reports.schedule("k", 0, 0))).status, "INVALID_ARGUMENT");
        }),
    );
});
