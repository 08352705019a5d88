// SPDX-License-Identifier: Apache-2.0
// See test/clients/growth.py.
import assert from "node:assert/strict";
import {read, readSync, writeSync} from "node:fs";
import {createRequire} from "node:module";
import {promisify} from "node:util";

const {Grid} = createRequire(import.meta.url)(process.env.MCOMP_CLIENT),
    [, , name, config] = process.argv,
    LIMIT = 10000,
    waitMs = 300000;
const valueOf = (key) => key.padEnd(key.endsWith("00") ? 20000 : 3000, "."),
    input = Buffer.alloc(4096);

async function open() {
    const grid = await Grid.open({config, timeoutMs: waitMs});
    return {
        grid,
        entries: grid.dict("d"),
        limiter: grid.limiter("d", LIMIT, {perMs: 3600e6}),
        queue: grid.jobs(name, {leaseMs: 3000}),
        log: grid.log("l"),
    };
}

async function collect(iterator, count = Infinity) {
    const all = [];
    for await (const member of iterator) if (all.push(member) === count) break;
    return all;
}

const busy = await open(),
    idle = await open(),
    {grid} = busy;
let followers;

async function write(number) {
    const {entries, limiter} = busy,
        key = `${name}/${number}`;
    await entries.set(key, valueOf(key));
    await entries.add("count");
    if (number % 10 === 0) {
        await grid.transaction().add(entries, "left", -1).add(entries, "right", 1).commitOrThrow();
        assert.ok((await limiter.allow("rate")).allowed);
        assert.equal(await entries.get(key), valueOf(key));
    }
}

const commands = {
    async touch() {
        await idle.entries.get("absent");
        await idle.queue.put(0);
        assert.ok(await (await idle.queue.take()).done());
        return (await idle.log.state()).last;
    },

    async fill(count) {
        await write(0);
        for (let written = 1; written < count;) {
            const before = written,
                keys = new Set();
            for await (const [key] of busy.entries) {
                assert.ok(!keys.has(key), key);
                if (keys.add(key).size % 2 && written < count) await write(written++);
            }
            for (let number = 0; number < before; number++)
                assert.ok(keys.has(`${name}/${number}`), "a key is missing");
        }
    },

    async check() {
        const {entries, limiter} = idle,
            found = (await collect(entries)).filter(([key]) => key.includes("/"));
        for (const [i, [key, value]] of found.entries())
            assert.ok(value === valueOf(key) && (i % 20 > 0 || (await entries.get(key)) === value), key);
        const counters = await Promise.all(["count", "left", "right"].map((key) => entries.add(key, 0))),
            used = LIMIT - (await limiter.allow("rate")).left;
        return [found.length, await entries.count(), ...counters, used];
    },

    clear: () => idle.entries.clear(),

    async overflow() {
        try {
            for (let number = 0; ; number++) await busy.entries.set(`${name}/${number}`, valueOf(`${name}/${number}`));
        } catch (error) {
            assert.equal(error.status, "RESOURCE_EXHAUSTED", error);
            return error.message;
        }
    },

    follow(count) {
        const work = async () => {
            const jobs = [];
            while (jobs.length < count) {
                const job = await busy.queue.take({waitMs});
                jobs.push(job.data);
                assert.ok(await job.done());
            }
            return jobs;
        };
        followers = Promise.all([
            work(),
            collect(busy.log, Number(count)).then((entries) => entries.map(({data}) => data)),
        ]);
    },

    followed: () => followers,

    async hold() {
        const job = await busy.queue.take({waitMs});
        writeSync(1, "null\n");
        readSync(0, input); // blocks the event loop
        return job.done();
    },

    refuse: (node) =>
        grid.createRegion(name, {length: 64, node: Number(node)}).then(
            () => null,
            (error) => error.message,
        ),

    async create(node) {
        const created = await grid.createRegion(`${name}-${node}`, {
            type: "<u8",
            shape: [2, 4],
            node: Number(node),
            alignment: 1 << 16,
        });
        await grid.transaction().fence(created).write(created.address(), Buffer.from(name)).commitOrThrow();
        const region = await grid.growRegion(created.info.name, 128);
        await region.fetchAdd(120, 7);
        return Number(region.address());
    },

    async read(regionName) {
        const region = await idle.grid.region(regionName),
            [change] = await collect(region.watch(), 1),
            data = await region.read();
        return [
            data.toString("latin1", 0, 16).replace(/\0+$/, ""),
            data[120],
            region.info.shape.map(Number),
            Number(change.address),
        ];
    },

    nodes: () =>
        grid
            .refreshNodes()
            .then(() => [grid.config.nodes.length, Number(grid.size), grid.totalNodes, Number(grid.totalSize)]),
    grow: async (regionName, length) => Number((await grid.growRegion(regionName, Number(length))).address()),
    drop: (regionName) => grid.dropRegion(regionName),
    fetch: async (name, path) => void (await grid.fetchSnapshot(name, path)),
    restore: async (path) => void (await grid.restoreSnapshot(path)),
};

// Each line is sent after the previous one was answered, so one read returns one line.
for (let bytes; (bytes = (await promisify(read)(0, input, 0, input.length, null)).bytesRead) > 0;) {
    const [command, ...words] = input.toString("utf8", 0, bytes).trim().split(" ");
    writeSync(1, `${JSON.stringify((await commands[command](...words)) ?? null)}\n`);
}
await Promise.all([grid.close(), idle.grid.close()]);
