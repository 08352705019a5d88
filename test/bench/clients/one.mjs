// SPDX-License-Identifier: Apache-2.0
// usage: one.mjs mcomp|redis
//
// Measures the cost of client calls. test/bench/client_programs.py describes the input and output.
import {readFileSync, readSync, writeSync} from "node:fs";
import {createRequire} from "node:module";
import {performance} from "node:perf_hooks";
import {setImmediate} from "node:timers/promises";

const {env} = process,
    load = createRequire(`${env.MODULES}/`);
const SLOTS = 1000,
    RAW_VALUE = Buffer.alloc(64, "x"),
    IS_TEXT = !env.BENCH_BYTES;
const KEYS = Array.from({length: 100000}, (_, i) => ["key", String(i).padStart(12, "0")].join(":"));
const work = {inFlight: 1, keys: 0, batch: 0, value: ""};

const randomBelow = (count) => Math.floor(Math.random() * count);
const choose = () => randomBelow(work.keys),
    slot = () => randomBelow(SLOTS);
const otherThan = (number) => (number + 1 + randomBelow(work.keys - 1)) % work.keys;
const batch = (start = randomBelow(work.keys - work.batch + 1)) => KEYS.slice(start, start + work.batch);
const batchEntries = () => new Map(batch().map((key) => [key, work.value]));

async function mcompCalls() {
    const grid = await load(env.MCOMP_CLIENT).Grid.open();
    const [texts, accounts, spread] = ["texts", "accounts", "spread"].map((name) => grid.dict(name));
    const values = await grid.region("values"),
        numbers = await grid.region("numbers"),
        jobs = grid.jobs("jobs");
    const transfer = (dict, from = choose()) =>
        grid.transaction().add(dict, KEYS[from], -1).add(dict, KEYS[otherThan(from)], 1).commit();
    return {
        get: () => texts.get(KEYS[choose()]),
        put: () => texts.set(KEYS[choose()], work.value),
        get_many: () => texts.getMany(batch()),
        put_many: () => texts.setMany(batchEntries()),
        read: () => values.read(64 * slot(), 64),
        write: () => values.write(64 * slot(), RAW_VALUE),
        add: () => numbers.fetchAdd(8 * slot(), 1),
        transaction: (from = choose()) =>
            numbers
                .transaction()
                .add(8 * from, -1)
                .add(8 * otherThan(from), 1)
                .commit(),
        transfer: () => transfer(accounts),
        hot_transfer: () => transfer(spread),
        lock: async () => (await grid.lock(`lock-${choose()}`)).release(),
        async job() {
            await jobs.put(work.value);
            await (await jobs.take({waitMs: 60000})).done();
        },
        close: () => grid.close(),
    };
}

function redisCalls() {
    const Redis = load("ioredis"),
        unlock = env.REDIS_UNLOCK;
    const address = env.REDIS_SOCKET ? {path: env.REDIS_SOCKET} : {host: "127.0.0.1", port: Number(env.REDIS_PORT)};
    const tls = env.MCOMP_CERT && {
        cert: readFileSync(env.MCOMP_CERT),
        key: readFileSync(env.MCOMP_KEY),
        rejectUnauthorized: false,
    };
    const [single, pipelined] = [false, true].map(
        (enableAutoPipelining) => new Redis({...address, tls, enableAutoPipelining, lazyConnect: true}),
    );
    const server = () => (work.inFlight > 1 ? pipelined : single);
    // begin() returns what takes a write command, and end() takes that command's result.
    const begin = tls ? () => single.pipeline() : server;
    const end = tls ? async (pipeline) => (await pipeline.wait(1, 0).exec())[0][1] : (result) => result;
    const transfer = (from = choose()) =>
        end(
            begin()
                .multi()
                .incrby(`number:${from}`, -1)
                .incrby(`number:${otherThan(from)}`, 1)
                .exec(),
        );
    return {
        get: () => (IS_TEXT ? server().get(KEYS[choose()]) : server().getBuffer(KEYS[choose()])),
        put: () => end(begin().set(KEYS[choose()], work.value)),
        get_many: () => (IS_TEXT ? server().mget(batch()) : server().mgetBuffer(batch())),
        put_many: () => end(begin().mset(batchEntries())),
        read: () => server().getBuffer(`value:${slot()}`),
        write: () => end(begin().set(`value:${slot()}`, RAW_VALUE)),
        add: () => end(begin().incrby(`number:${slot()}`, 1)),
        transaction: transfer,
        transfer,
        hot_transfer: transfer,
        async lock(name = `lock-${choose()}`) {
            while (!(await end(begin().set(name, process.pid, "NX", "PX", 10000))));
            await server().evalsha(unlock, 1, name, process.pid);
        },
        async job() {
            await end(begin().lpush("jobs", work.value));
            await end(begin().lmove("jobs", "taken", "RIGHT", "LEFT"));
            await end(begin().lrem("taken", 1, work.value));
        },
        close: () => [single, pipelined].forEach((connection) => connection.disconnect()),
    };
}

async function repeat(call, end, latencies) {
    let now = performance.now();
    do {
        const start = now;
        await call();
        now = performance.now();
        latencies.push(now - start);
    } while (now < end);
}

async function measure(call, seconds) {
    const latencies = [],
        start = performance.now(),
        cpuStart = process.cpuUsage();
    await Promise.all(Array.from({length: work.inFlight}, () => repeat(call, start + seconds * 1e3, latencies)));
    await setImmediate(); // sends the release of the last lock
    const used = process.cpuUsage(cpuStart);
    return {
        calls: latencies.length,
        per_second: (latencies.length / (performance.now() - start)) * 1e3,
        processor_ns: ((used.user + used.system) * 1000) / latencies.length,
        p50_ns: Float64Array.from(latencies).sort()[latencies.length >> 1] * 1e6,
    };
}

const client = process.argv[2] === "mcomp" ? await mcompCalls() : redisCalls();
// Not process.stdin or console.log(): their streams would make V8 deoptimize the stream code that the client has just
// warmed up.
for (let line = Buffer.alloc(256), length; (length = readSync(0, line)) > 0;) {
    const [seconds, kind, ...numbers] = line.toString("latin1", 0, length).split(" ");
    const [inFlight, keys, valueBytes, batch] = numbers.map(Number),
        bytes = Buffer.alloc(valueBytes, "x");
    Object.assign(work, {inFlight, keys, batch, value: IS_TEXT ? bytes.toString() : bytes});
    writeSync(1, `${JSON.stringify(await measure(client[kind], seconds))}\n`);
}
await client.close();
