// SPDX-License-Identifier: Apache-2.0
// Tests job queues against real servers, including worker and server crashes.
import assert from "node:assert/strict";
import {type ChildProcess, spawn} from "node:child_process";
import {once} from "node:events";
import {createInterface} from "node:readline";
import {describe, test} from "node:test";
import {setImmediate as turn} from "node:timers/promises";
import {setFlagsFromString} from "node:v8";
import {runInNewContext} from "node:vm";
import type {Grid, Job, Queue} from "../src/index.js";
import {QueueStore} from "../src/structures/queue_store.js";
import {failure, PATIENCE, TestGrid, until} from "./lib.js";

const MIB = 1 << 20,
    NONE = {waiting: 0, delayed: 0, taken: 0, failed: 0},
    DAY = 86400000;
const USERS = {worker: `names = "blocked-*"  quota = "all"`};

/** Takes the next job, and fails the test if none arrives. */
async function take<Value>(queue: Queue<Value>): Promise<Job<Value>> {
    const job = await queue.take({waitMs: PATIENCE});
    assert.ok(job);
    return job;
}

/** An exiting program has only seconds to release its jobs. This raises that timeout for slow machines. */
function extendReleaseTimeout({prototype}: typeof QueueStore, timeoutMs: number): void {
    const {retry} = prototype;
    prototype.retry = function (lease, how, options) {
        return retry.call(this, lease, how, {...options, timeoutMs, signal: undefined});
    };
}
extendReleaseTimeout(QueueStore, PATIENCE);

/** Runs `code` in a child process, with an open grid in the variable `grid`. */
function spawnClient(config: string, code: string): ChildProcess {
    const program = `const {Grid} = require(${JSON.stringify(require.resolve("../src/index.js"))});
        (${String(extendReleaseTimeout)})(require(${JSON.stringify(require.resolve("../src/structures/queue_store.js"))}).QueueStore, ${PATIENCE});
        Grid.open({config: ${JSON.stringify(config)}, timeoutMs: ${PATIENCE}, connectTimeoutMs: ${PATIENCE}}).then(async (grid) => {${code}});`;
    return spawn(process.execPath, ["--eval", program], {stdio: ["pipe", "pipe", "inherit"]});
}

/** Checks that a worker's lease is renewed while its event loop is blocked, even after the queue has grown. If
 *  `isInFlight` is set, the worker blocks before it handles the response to its take. The lease is long and renewed
 *  often, so that no delay can make it expire. */
async function checkRenewalWhileBlocked(grid: Grid, config: string, isInFlight: boolean): Promise<void> {
    const name = `blocked-${isInFlight}`,
        queue = grid.jobs(name, {size: MIB}),
        number = await queue.put("x");
    const worker = spawnClient(
        config,
        `const fs = require("node:fs"), queue = grid.jobs("${name}", {leaseMs: ${DAY}});
        const conn = grid.context.conn(0), takeResponse = conn.takeResponse.bind(conn);
        const block = () => {
            conn.takeResponse = takeResponse;
            fs.writeSync(1, "blocked\\n");
            fs.readSync(0, Buffer.alloc(1));
        };
        conn.takeResponse = (response) => {
            const {steps, answer} = response.result.value ?? {};
            if (${isInFlight} && (steps?.length || answer?.length)) block();
            return takeResponse(response);
        };
        queue.store.renewalMs = 100;
        const job = await queue.take({waitMs: ${PATIENCE}});
        if (!${isInFlight}) block();
        console.log(job.attempts === 1 && await job.done());`,
    );
    const lines = createInterface({input: worker.stdout!})[Symbol.asyncIterator]();
    try {
        assert.equal((await lines.next()).value, "blocked");
        await queue.putMany(Array(30).fill(Buffer.alloc(50000)), {delayMs: DAY});
        // Only a renewal increases the remaining time. The event loop may have sent one before it blocked.
        let renewals = 0,
            previousMs = BigInt(DAY);
        await until(async () => {
            const {dueMs} = (await queue["store"].get(number, {}))!;
            if (dueMs > previousMs) renewals++;
            previousMs = dueMs;
            return renewals === 2;
        });
    } finally {
        worker.stdin!.end();
    }
    assert.equal((await lines.next()).value, "true");
}

describe("job queues", () => {
    const shared = TestGrid.shared({nodes: 2, segment_size: 16 * MIB});

    test(
        "keep jobs until they are done",
        shared(async (grid) => {
            const mails = grid.jobs("mails"),
                values = [{to: "ana"}, "grün", Buffer.from([255]), 7, 0.5, null],
                seen: unknown[] = [];
            assert.equal(await mails.take(), undefined);
            for (const [i, value] of values.entries()) assert.equal(await mails.put(value), i + 1);
            await mails.put("later", {delayMs: 1e9});
            assert.deepEqual(await mails.counts(), {...NONE, waiting: 6, delayed: 1});
            for await (const job of mails) {
                await job.run((value) => seen.push(value));
                if (seen.length === values.length) break;
            }
            assert.deepEqual([seen, await mails.counts()], [values, {...NONE, delayed: 1}]);
            for (const call of [
                () => mails.put("x".repeat(16 * MIB + 1)),
                () => mails.put(1, {delayMs: -1}),
                () => grid.jobs("no\tnames").put(1),
            ])
                assert.equal((await failure(call())).status, "INVALID_ARGUMENT");
            for (const options of [
                {leaseMs: 500},
                {leaseMs: DAY + 1},
                {attempts: 10001},
                {attempts: 0},
                {pauseMs: NaN},
                {size: 65536},
            ])
                assert.throws(() => grid.jobs("mails", options), {status: "INVALID_ARGUMENT"});
            await assert.rejects(mails.take({waitMs: -1}), RangeError);
        }),
    );

    test(
        "wake waiting workers, even if the queue was dropped meanwhile",
        shared(async (grid) => {
            const mails = grid.jobs<number>("mails", {leaseMs: DAY});
            for (const drop of [false, true]) {
                await mails.counts();
                const workers = Promise.all(
                    [0, 1, 2, 3].map(async () => {
                        const job = await take(mails);
                        assert.ok(await job.done());
                        return job.data;
                    }),
                );
                if (drop) await grid.dropRegion("jobs/mails");
                for (const number of [0, 1, 2, 3]) await grid.jobs("mails").put(number);
                assert.deepEqual((await workers).sort(), [0, 1, 2, 3]);
            }
        }),
    );

    test(
        "retry a job after an error until its attempts are used up",
        shared(async (grid) => {
            const errors: unknown[] = [],
                mails = grid.jobs("mails", {
                    attempts: 3,
                    pauseMs: 0,
                    onError: (error, {attempts}) => errors.push([error, attempts]),
                });
            await mails.put("x");
            for (const attempt of [1, 2]) {
                const job = await take(mails);
                await job.run(() => Promise.reject(new Error("no such mailbox")));
                assert.deepEqual([errors.pop(), job.lost.aborted], [[new Error("no such mailbox"), attempt], true]);
            }
            await assert.rejects(async () => {
                for await (const job of mails) throw new Error(`not ${String(job.data)}`);
            }, /not x/);
            assert.deepEqual([await mails.take(), errors], [undefined, []]);
            const [failed] = await mails.failed();
            assert.deepEqual([failed!.data, failed!.attempts, await mails.counts()], ["x", 3, {...NONE, failed: 1}]);
            assert.ok(await failed!.retry());
            const job = await take(mails);
            assert.equal(job.attempts, 1);
            assert.ok(await job.retry({delayMs: 1e9}));
            assert.equal(await job.done(), false);
            assert.deepEqual(await mails.counts(), {...NONE, delayed: 1});
        }),
    );

    test(
        "get jobs back from programs that exit",
        shared(async (grid, servers) => {
            const mails = grid.jobs("mails", {leaseMs: DAY}),
                takeReleased = async (what: string) => {
                    const job = await take(mails);
                    assert.equal(job.attempts, 1, what);
                    return job;
                };
            await mails.put("x");
            const end = new AbortController();
            for await (const job of mails.each({signal: end.signal}))
                await job.run(() => {
                    end.abort();
                    throw new Error("the program ends");
                });
            const other = await servers.open(),
                others = other.jobs("mails", {leaseMs: DAY});
            const held = await take(others);
            const waiting = failure(others.take({waitMs: PATIENCE}));
            await other.close();
            // this also keeps the job from being garbage collected, after which it would not be released
            assert.ok(held.lost.aborted);
            assert.equal((await waiting).status, "CANCELLED");
            assert.equal((await failure(others.take())).status, "CANCELLED");
            const program = spawnClient(
                servers.config,
                "globalThis.job = await grid.jobs('mails', {leaseMs: 86400000}).take({waitMs: 300000}); console.log(job.data)",
            );
            const [line, code] = await Promise.all([
                createInterface({input: program.stdout!})[Symbol.asyncIterator]().next(),
                new Promise((resolve) => program.once("close", resolve)),
            ]);
            assert.deepEqual([line.value, code], ["x", 0]);
            let job = await takeReleased("a program that has ended");
            await job.done();

            for (let i = 0; i < 300; i++) {
                // cancel the take at varying points
                const waiting = new AbortController(),
                    taking = mails.take({waitMs: PATIENCE, signal: waiting.signal}).catch(() => undefined);
                const putting = mails.put(i);
                for (let turns = i % 10; turns > 0; turns--) await turn();
                waiting.abort();
                await putting;
                job = (await taking) ?? (await takeReleased("a call that was cancelled"));
                assert.ok(await job.done());
            }
        }),
    );

    test("renew the lease while the program holds the job, even across a server crash", () =>
        TestGrid.withClient({nodes: 1, segment_size: 8 * MIB}, async (grid, servers) => {
            const mails = grid.jobs("mails", {leaseMs: DAY}),
                store = mails["store"],
                renew = store.renew.bind(store);
            await mails.put("x");
            const job = await take(mails);
            await servers.do("kill", 0);
            let renewed: Promise<boolean> | undefined;
            store.renew = (lease) => (renewed = renew(lease));
            await servers.do("start", 0);
            const expiry = performance.now() + 17000; // leases from before the restart expire after 15 s
            await until(() => renewed ?? false); // no other worker polls before this, so the renewal cannot be too late
            assert.equal(await mails.take({waitMs: Math.max(0, expiry - performance.now())}), undefined);
            assert.deepEqual([job.lost.aborted, await job.done()], [false, true]);
            await mails.put("y");
            // drops the reference to the job
            await (async () => void (await take(grid.jobs("mails", {leaseMs: 1000}))))();
            setFlagsFromString("--expose-gc");
            const collect = runInNewContext("gc") as () => void,
                next = take(mails);
            let isFree = false;
            void next.then(() => (isFree = true));
            await until(() => {
                collect();
                return isFree;
            });
            assert.equal((await next).attempts, 2);
        }));

    test(
        "get jobs back from process.exit(), unless the program has failed",
        shared(async (grid, servers) => {
            const mails = grid.jobs("mails", {leaseMs: DAY});
            const prelude =
                "const mails = grid.jobs('mails', {leaseMs: 86400000}); globalThis.job = await mails.take();";
            const counts = async (code: string) => {
                await mails.put("x");
                await once(spawnClient(servers.config, prelude + code), "close");
                return mails.counts();
            };
            for (const code of [
                "process.exit()",
                "void mails.take({waitMs: 60000}); await grid.read(0, 1); process.exit(143)",
            ]) {
                assert.deepEqual(await counts(code), {...NONE, waiting: 1}, code);
                const job = await take(mails);
                assert.deepEqual([job.attempts, await job.done()], [1, true]);
            }
            assert.deepEqual(await counts("void job.done(); process.exit()"), NONE);
            assert.deepEqual(await counts("job.done().catch(() => {}); await grid.close()"), NONE);
            assert.deepEqual(await counts("process.exit(1)"), {...NONE, taken: 1});
        }),
    );

    test(
        "count any exit in a job of a worker that was not stopped",
        shared(async (grid, servers) => {
            const queue = grid.jobs("exits");
            const prelude = "const worker = grid.worker([grid.jobs('exits', {leaseMs: 86400000})]);";
            for (const [stop, counts] of [
                ["worker.stop()", {...NONE, waiting: 1}],
                ["", {...NONE, taken: 1}],
            ] as const) {
                await queue.clear();
                await queue.put("x");
                await once(
                    spawnClient(servers.config, `${prelude} await worker.run(() => {${stop}; process.exit(0)})`),
                    "close",
                );
                assert.deepEqual(await queue.counts(), counts, stop);
            }
        }),
    );

    test(
        "count the attempt of a program that has set a failing exit code",
        shared(async (grid, servers) => {
            // the job is global, because one that has been garbage collected is not released
            const mails = grid.jobs("mails");
            const prelude =
                "globalThis.job = await grid.jobs('mails', {leaseMs: 86400000, pauseMs: 0}).take(); process.exitCode = 1;";
            for (const code of ["", "await grid.close()"]) {
                await mails.put("poison");
                await once(spawnClient(servers.config, prelude + code), "close");
                const job = await take(mails);
                assert.deepEqual([job.attempts, await job.done()], [2, true], code);
            }
        }),
    );

    test(
        "do not count an attempt when the signal stops the loop",
        shared(async (grid) => {
            const mails = grid.jobs("mails", {pauseMs: DAY}),
                end = new AbortController();
            await mails.put("x");
            for await (const job of mails.each({signal: end.signal})) {
                end.abort();
                assert.equal(job.attempts, 1);
                break;
            }
            assert.equal((await mails.take())?.attempts, 1);
        }),
    );

    for (const tls of [false, true]) {
        test(`leave a job with a worker whose event loop is blocked${tls ? ", with TLS and rights by name" : ""}`, () =>
            TestGrid.withClient(
                {nodes: 1, segment_size: 64 * MIB, ...(tls ? {users: USERS} : {tls})},
                async (grid, servers) => {
                    if (tls) await servers.actAs("worker");
                    for (const isInFlight of [false, true])
                        await checkRenewalWhileBlocked(grid, servers.config, isInFlight);
                },
            ));
    }

    test(
        "notify a worker that has lost its job",
        shared(async (grid) => {
            const errors: unknown[] = [],
                mails = grid.jobs("mails", {leaseMs: 1000, onError: (error) => errors.push(error)});
            await mails.put("x");
            const job = await take(mails);
            await grid.dropRegion("jobs/mails");
            await mails.counts();
            await job.run(
                () => job.lost.aborted || new Promise((resolve) => job.lost.addEventListener("abort", resolve)),
            );
            assert.match(String(errors), /another worker may do it again/);
        }),
    );

    test("grow when full", () =>
        TestGrid.withClient({nodes: 1, segment_size: 8 * MIB}, async (grid) => {
            const mails = grid.jobs("mails", {size: MIB});
            for (let i = 0; i < 2000; i += 50)
                await Promise.all(Array.from({length: 50}, () => mails.put("x".repeat(1000))));
            assert.deepEqual(await mails.counts(), {...NONE, waiting: 2000});
            // the exact size depends on random hashes
            assert.ok((await grid.region("jobs/mails")).info.length > 2000 * 1000);
        }));

    test("complete every job although workers and servers are killed", () =>
        TestGrid.withClient({nodes: 1, segment_size: 8 * MIB}, runWithCrashes));
});

const WORKER = `
    const seen = grid.dict("seen");
    for await (const job of grid.jobs("work", {attempts: 10000, leaseMs: 1000})) {
        await seen.add(String(job.data));
        if (await job.done())
            console.log(job.data);
    }`;

async function runWithCrashes(grid: Grid, servers: TestGrid): Promise<void> {
    const ROUNDS = 3,
        JOBS = 100,
        seen = grid.dict("seen"),
        done: string[] = [];
    // leases often expire on a slow machine, which must not fail a job
    const work = grid.jobs("work", {attempts: 10000});
    const startWorker = () => {
        const worker = spawnClient(servers.config, WORKER),
            lines = createInterface({input: worker.stdout!}).on("line", (line) => done.push(line));
        const closed = new Promise((resolve) => lines.once("close", resolve));
        return () => {
            worker.kill("SIGKILL");
            return closed;
        };
    };
    await work.counts(); // creates the queue with these options, before a worker can
    const workers = [startWorker(), startWorker(), startWorker()];
    try {
        for (let i = 0; i < ROUNDS * JOBS; i++) {
            await work.put(i);
            if (i % JOBS !== JOBS / 2) continue;
            await until(async () => (await seen.count()) > i / 2);
            await workers.shift()!();
            workers.push(startWorker());
            await servers.do("kill", 0);
            await servers.do("start", 0);
        }
        await until(async () => Object.values(await work.counts()).every((count) => count === 0));
    } finally {
        for (const kill of workers) await kill();
    }
    assert.equal(await seen.count(), ROUNDS * JOBS);
    assert.equal(new Set(done).size, done.length);
    assert.ok(done.length > ROUNDS * (JOBS - 10)); // a killed worker may not have printed its last job
}
