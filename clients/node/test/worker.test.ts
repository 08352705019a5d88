// SPDX-License-Identifier: Apache-2.0
// Tests workers against real servers: priorities, outages and graceful stops.
import assert from "node:assert/strict";
import {spawn} from "node:child_process";
import {once} from "node:events";
import {createInterface} from "node:readline";
import {describe, test} from "node:test";
import type {Grid, Job, Queue} from "../src/index.js";
import {PATIENCE, TestGrid, until} from "./lib.js";

const MIB = 1 << 20,
    DAY = 86400000,
    NONE = {waiting: 0, delayed: 0, taken: 0, failed: 0};
const FOREVER = new Promise<never>(() => {});

/** Returns a live list of the kinds of the queries that the client sends from now on. */
function recordQueries(grid: Grid): string[] {
    const ask = grid["ask"].bind(grid),
        kinds: string[] = [];
    grid["ask"] = (node, op, ...rest) => {
        kinds.push(op!.case!);
        return ask(node, op, ...rest);
    };
    return kinds;
}

/** Checks that the queue's next job has lost no attempt, and completes it. */
async function takeUnused(queue: Queue): Promise<void> {
    const job = await queue.take({waitMs: PATIENCE});
    assert.equal(job?.attempts, 1);
    assert.ok(await job.done());
}

describe("a worker", () => {
    const shared = TestGrid.shared({nodes: 2, segment_size: 16 * MIB});

    test(
        "checks the priorities before each job, and keeps its unanswered waits",
        shared(async (grid) => {
            const queries = recordQueries(grid),
                high = grid.jobs<string>("high"),
                low = grid.jobs<string>("low"),
                seen: string[] = [];
            const waits = () => queries.filter((kind) => kind === "jobWait").length,
                worker = grid.worker([high, "low"]);
            await low.put("a");
            await low.put("c");
            const running = worker.run(async (value, job) => {
                if (value === "a") await high.put("b");
                seen.push(`${job.queue} ${value}`);
            });
            await until(() => waits() >= 2);
            assert.deepEqual(seen, ["low a", "high b", "low c"]);
            const startedAt = performance.now();
            for (let count = 4; count < 24; count++) {
                await low.put("d");
                await until(() => seen.length === count);
            }
            const renewals = 2 * Math.ceil((performance.now() - startedAt) / 20000 + 1); // each wait lasts 20 s
            assert.ok(waits() <= 2 + 20 + renewals, `${waits()} waits`);
            worker.stop();
            await running;
            assert.deepEqual([await high.counts(), await low.counts()], [NONE, NONE]);
        }),
    );

    test(
        "finishes its jobs when it is stopped, and takes no more",
        shared(async (grid) => {
            const errors: unknown[] = [],
                mails = grid.jobs("mails", {attempts: 1, onError: (error) => errors.push(error)}),
                stop = new AbortController();
            const worker = grid.worker(mails, {graceMs: DAY, signal: stop.signal}),
                listeners = process.listenerCount("SIGTERM");
            let started = 0;
            for (const value of ["good", "bad", "next"]) await mails.put(value);
            const loops = [1, 2].map(() =>
                worker.run(async (value) => {
                    started++;
                    await once(stop.signal, "abort");
                    if (value === "bad") throw new RangeError("no such mailbox");
                }),
            );
            await until(() => started === 2);
            assert.equal(process.listenerCount("SIGTERM"), listeners + 1);
            stop.abort();
            await Promise.all(loops);
            assert.deepEqual(
                [await mails.counts(), errors.length, process.listenerCount("SIGTERM")],
                [{...NONE, waiting: 1, failed: 1}, 1, listeners],
            );
            await worker.run(() => assert.fail("a stopped worker ran a job"));
            await takeUnused(mails);
        }),
    );

    test(
        "interrupts a job after the grace period, without spending an attempt",
        shared(async (grid) => {
            const errors: string[] = [],
                mails = grid.jobs("mails", {attempts: 1, leaseMs: DAY, onError: (error) => errors.push(String(error))});
            const options = {graceMs: 1, releaseMs: PATIENCE},
                first = grid.worker(mails, options),
                second = grid.worker(mails, options);
            let interrupted: Job | undefined;
            await mails.put("slow");
            await first.run((_, job) => {
                interrupted = job;
                first.stop();
                return FOREVER;
            });
            assert.deepEqual([interrupted?.lost.aborted, await mails.counts()], [true, {...NONE, waiting: 1}]);
            for await (const job of second) {
                second.stop();
                await job.run(async () => {
                    await once(job.lost, "abort");
                    job.lost.throwIfAborted();
                });
            }
            assert.deepEqual(
                errors.map((text) => /did not finish in time/.test(text)),
                [true, true],
            );
            await takeUnused(mails);
        }),
    );

    test(
        "gives back a job that arrives just as it is stopped",
        shared(async (grid) => {
            const mails = grid.jobs("mails", {leaseMs: DAY}),
                worker = grid.worker(mails),
                store = mails["store"],
                take = store.take.bind(store);
            store.take = (...parameters) => take(...parameters).finally(() => worker.stop());
            await mails.put("x");
            await worker.run(() => assert.fail("it ran the job"));
            await takeUnused(mails);
        }),
    );

    test(
        "stops at a signal, and interrupts its job at a second one",
        shared(async (grid, {config}) => {
            const mails = grid.jobs("mails", {attempts: 1});
            await mails.put("slow");
            const child = spawn(
                process.execPath,
                [
                    "--eval",
                    `const {Grid} = require(${JSON.stringify(require.resolve("../src/index.js"))});
            Grid.open({config: ${JSON.stringify(config)}, timeoutMs: ${PATIENCE}, connectTimeoutMs: ${PATIENCE}}).then(async (grid) => {
                const busy = grid.worker(grid.jobs("mails", {leaseMs: ${DAY}, onError() {}}), {graceMs: ${DAY}, releaseMs: ${PATIENCE}});
                await Promise.all([grid.worker("idle").run(() => {}).then(() => console.log("idle stopped")),
                    busy.run(() => new Promise(() => console.log("running")))]);
                await grid.close();
            });`,
                ],
                {stdio: ["ignore", "pipe", "inherit"]},
            );
            const lines = createInterface({input: child.stdout})[Symbol.asyncIterator](),
                exit = once(child, "exit");
            assert.equal((await lines.next()).value, "running");
            child.kill("SIGTERM");
            assert.deepEqual([(await lines.next()).value, await mails.counts()], ["idle stopped", {...NONE, taken: 1}]);
            child.kill("SIGINT");
            assert.deepEqual(await exit, [0, null]);
            await takeUnused(mails);
        }),
    );

    test(
        "completes no job that its function has not run, whatever that throws",
        shared(async (grid) => {
            const mails = grid.jobs("mails", {attempts: 1, onError() {}}),
                worker = grid.worker(mails, {graceMs: DAY});
            function* steps() {}
            async function* asyncSteps() {}
            const handlers = [
                steps,
                asyncSteps,
                () => AbortSignal.abort().throwIfAborted(),
                () => mails.counts({signal: AbortSignal.abort()}),
            ];
            for (const index of handlers.keys()) await mails.put(index);
            await assert.rejects(worker.run(steps), TypeError);
            await assert.rejects(worker.run(asyncSteps), TypeError);
            await worker.run((index) => {
                if (index === handlers.length - 1) worker.stop();
                return handlers[index as number]!();
            });
            assert.deepEqual(await mails.counts(), {...NONE, failed: handlers.length});
        }),
    );

    test(
        "shares one attempt to open its queue with calls that have other signals and timeouts",
        shared(async (grid) => {
            const queries = recordQueries(grid),
                // A slow lookup is also sent to other nodes, so the number of lookups varies.
                count = () => queries.splice(0).filter((kind) => kind === "openPart").length,
                stop = new AbortController();
            await grid.jobs("mails").put(0);
            const unopened = () => {
                grid.jobs("mails")["store"].unshareLayout();
                return grid.jobs("mails");
            };
            count();
            await unopened().put(0);
            const forOneCall = count(),
                mails = unopened();
            await Promise.all(
                Array.from({length: 50}, (_, i) =>
                    mails.put(i, {signal: new AbortController().signal, timeoutMs: PATIENCE + (i % 3)}),
                ),
            );
            assert.ok(forOneCall > 0);
            assert.equal(count(), forOneCall);
            const fresh = grid.jobs("fresh"),
                puts = [stop.signal, stop.signal, undefined].map((signal) => fresh.put(0, {signal}));
            stop.abort();
            assert.deepEqual(
                (await Promise.allSettled(puts)).map(({status}) => status),
                ["rejected", "rejected", "fulfilled"],
            );
        }),
    );

    test(
        "rejects invalid arguments",
        shared(async (grid) => {
            assert.throws(() => grid.worker([]), {status: "INVALID_ARGUMENT"});
            assert.throws(() => grid.worker("a", {graceMs: -1}), {status: "INVALID_ARGUMENT"});
            assert.throws(() => grid.worker("a", "b" as never), TypeError);
            assert.throws(() => grid.worker([grid.dict("a") as never]), TypeError);
        }),
    );

    test(
        "serves its other queues while a node is down",
        shared(async (grid, servers) => {
            const impatient = await servers.open({connectTimeoutMs: 500}),
                seen: unknown[] = [];
            const high = impatient.jobs("d"),
                low = impatient.jobs("a"),
                worker = impatient.worker([high, low], {graceMs: DAY});
            await high.put("kept");
            await low.put("first");
            const nodes = await Promise.all(
                ["jobs/d", "jobs/a"].map(async (name) => (await grid.region(name)).address() / grid.config.segmentSize),
            );
            assert.deepEqual(nodes, [0n, 1n]);
            await servers.do("kill", 0);
            const running = worker.run((value) => seen.push(value));
            await low.put("second");
            await until(() => seen.length === 2);
            await servers.do("start", 0);
            await until(() => seen.length === 3);
            worker.stop();
            await running;
            await impatient.close();
            assert.deepEqual(seen.sort(), ["first", "kept", "second"]); // a take that times out may change the order
        }),
    );
});

for (const outage of ["SIGKILL", "SIGSTOP"]) {
    test(`a stopped worker does not wait for a node that got ${outage}`, () =>
        TestGrid.with({nodes: 1, segment_size: 16 * MIB}, async (servers) => {
            const child = spawn(
                process.execPath,
                [
                    "--eval",
                    `const {Grid} = require(${JSON.stringify(require.resolve("../src/index.js"))});
            Grid.open({config: ${JSON.stringify(servers.config)}, timeoutMs: ${DAY}, connectTimeoutMs: ${DAY}}).then(async (grid) => {
                const mails = grid.jobs("mails", {leaseMs: ${DAY}, onError: (error) => console.log(/could not be \\w+/.exec(error.message)?.[0])});
                const worker = grid.worker(mails, {graceMs: 1}), stopped = new Promise((resolve) => process.once("SIGTERM", resolve));
                await Promise.all([mails.put("short"), mails.put("slow")]);
                const work = setInterval(() => {}, ${DAY}); // Node.js would otherwise exit, since the jobs wait for nothing that it knows
                await Promise.all([1, 2].map(() => worker.run((value) => {
                    console.log("running");
                    return value === "short" ? stopped : new Promise(() => {});
                })));
                clearInterval(work);
                await grid.close();
            });`,
                ],
                {stdio: ["ignore", "pipe", "inherit"]},
            );
            const lines: string[] = [],
                exit = once(child, "close");
            createInterface({input: child.stdout}).on("line", (line) => lines.push(line));
            await until(() => lines.length === 2);
            await (outage === "SIGKILL" ? servers.do("kill", 0) : servers.do("signal", 0, outage));
            child.kill("SIGTERM");
            const status = await exit;
            if (outage === "SIGSTOP") await servers.do("signal", 0, "SIGCONT");
            assert.deepEqual(
                [status, lines.slice(2).sort()],
                [
                    [0, null],
                    ["could not be completed", "could not be returned"],
                ],
            );
        }));
}
