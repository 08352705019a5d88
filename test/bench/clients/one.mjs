// SPDX-License-Identifier: Apache-2.0
// usage: one.mjs mcomp|redis KIND CALLS SECONDS
//
// Measures the cost of client calls. test/bench/languages describes each KIND. CALLS is the number kept in flight.
// Prints a JSON object: median latency in ns, calls per second, and client CPU time per call in ns. Measures again for
// each byte of standard input.
import {readSync, writeSync} from "node:fs";
import {createRequire} from "node:module";
import {performance} from "node:perf_hooks";

const [, , store, kind, calls, seconds] = process.argv,
    load = createRequire(`${process.env.MODULES}/`);
const ENTRIES = 100000,
    SLOTS = 1000,
    TEXT = "x".repeat(100),
    VALUE = Buffer.alloc(64, "x");
const WARM = kind.endsWith("_many") ? 300 : 15000; // warm-up calls, which are not counted
const randomBelow = (count) => Math.floor(Math.random() * count);
const key = () => `key:${String(randomBelow(ENTRIES)).padStart(12, "0")}`,
    slot = () => randomBelow(SLOTS);
const BATCH = 100,
    BATCH_KEYS = Array.from({length: 10000}, (_, i) => `key:${String(i).padStart(12, "0")}`);
const batch = (start = randomBelow(BATCH_KEYS.length - BATCH + 1)) => BATCH_KEYS.slice(start, start + BATCH);
const batchEntries = () => new Map(batch().map((key) => [key, TEXT]));
const otherThan = (slot) => (slot + 1 + randomBelow(SLOTS - 1)) % SLOTS;

async function mcompCalls() {
    const {Grid} = load(process.env.MCOMP_CLIENT),
        grid = await Grid.open(),
        texts = grid.dict("texts");
    const values = await grid.region("values"),
        numbers = await grid.region("numbers");
    return {
        get: () => texts.get(key()),
        put: () => texts.set(key(), TEXT),
        get_many: () => texts.getMany(batch()),
        put_many: () => texts.setMany(batchEntries()),
        read: () => values.read(64 * slot(), 64),
        write: () => values.write(64 * slot(), VALUE),
        add: () => numbers.fetchAdd(8 * slot(), 1),
        transaction: (from = slot()) =>
            numbers
                .transaction()
                .add(8 * from, -1)
                .add(8 * otherThan(from), 1)
                .commit(),
        close: () => grid.close(),
    };
}

function redisCalls() {
    const Redis = load("ioredis"),
        server = new Redis(process.env.REDIS_SOCKET ?? Number(process.env.REDIS_PORT), {
            enableAutoPipelining: calls > 1,
        });
    return {
        get: () => server.get(key()),
        put: () => server.set(key(), TEXT),
        read: () => server.getBuffer(`value:${slot()}`),
        get_many: () => server.mget(batch()),
        put_many: () => server.mset(batchEntries()),
        write: () => server.set(`value:${slot()}`, VALUE),
        add: () => server.incrby(`number:${slot()}`, 1),
        transaction: (from = slot()) =>
            server
                .multi()
                .incrby(`number:${from}`, -1)
                .incrby(`number:${otherThan(from)}`, 1)
                .exec(),
        close: () => server.quit(),
    };
}

/** Makes `warm` calls, then measures for `seconds` and prints the result. */
async function measure(call, warm) {
    const latencies = [],
        now = () => performance.now();
    let number = 0,
        start = 0,
        end = 0,
        cpuStart;
    async function repeat() {
        for (let more = true; more; ) {
            const callStart = now();
            await call();
            const ended = now();
            if (++number > warm) latencies.push(ended - callStart);
            else if (number === warm) [start, end, cpuStart] = [ended, ended + seconds * 1e3, process.cpuUsage()];
            more = number <= warm || ended < end;
        }
    }
    await Promise.all(Array.from({length: Number(calls)}, repeat));
    const used = process.cpuUsage(cpuStart),
        all = now() - start;
    const result = {
        p50_ns: Float64Array.from(latencies).sort()[latencies.length >> 1] * 1e6,
        per_second: (latencies.length / all) * 1e3,
        processor_ns: ((used.user + used.system) * 1000) / latencies.length,
    };
    writeSync(1, `${JSON.stringify(result)}\n`);
}

const client = store === "mcomp" ? await mcompCalls() : redisCalls();
await measure(client[kind], WARM);
// Not process.stdin or console.log(): their streams would make V8 deoptimize the stream code that the client has just
// warmed up.
while (readSync(0, Buffer.alloc(1)) > 0) await measure(client[kind], Number(calls));
await client.close();
