// SPDX-License-Identifier: Apache-2.0
// Runs scenario steps with the Node client. See ../README.md.
import {createRequire} from "node:module";
import {createInterface} from "node:readline";

const {Grid, McompError} = createRequire(import.meta.url)(process.env.MCOMP_CLIENT), TIMEOUT_MS = 300000;
const grids = await Promise.all(process.argv.slice(2).map((config) => Grid.open({config, timeoutMs: TIMEOUT_MS})));
const handles = new Map(), jobs = new Map(); // jobs: the job most recently taken from each queue

const PARSERS = {t: (text) => Buffer.from(text, "hex").toString("utf16le"), b: (text) => Buffer.from(text, "hex"), r: Number,
    i: (text) => Number.isSafeInteger(Number(text)) ? Number(text) : BigInt(text)};

function mapMembers(value, convert) {
    return Array.isArray(value) ? value.map(convert) : Object.fromEntries(Object.entries(value).map((entry) => entry.map(convert)));
}

function untag(tree) {
    if (typeof tree === "string")
        return PARSERS[tree[0]](tree.slice(2));
    return tree && typeof tree === "object" ? mapMembers(tree, untag) : tree;
}

function tag(value = null) {
    if (typeof value === "string")
        return `t:${Buffer.from(value, "utf16le").toString("hex")}`;
    if (Buffer.isBuffer(value))
        return `b:${value.toString("hex")}`;
    if (Object.is(value, -0))
        return "r:-0";
    if (typeof value === "number" || typeof value === "bigint")
        return `${typeof value === "bigint" || Number.isSafeInteger(value) ? "i" : "r"}:${value}`;
    return value && typeof value === "object" ? mapMembers(value, tag) : value;
}

function open({grid, name}, kind, options) {
    const id = `${grid} ${kind} ${name}`;
    if (!handles.has(id))
        handles.set(id, grids[grid][kind](name, options));
    return handles.get(id);
}

const dict = (step) => open(step, step.cache ? "cache" : "dict", {nodes: step.nodes});
const queue = (step) => open(step, "jobs", {attempts: step.attempts, leaseMs: TIMEOUT_MS});
const log = (step) => open(step, "log", {});

/** Calls a method of the target, or adds the same change to a transaction. */
function call(txn, target, method, ...rest) {
    return txn ? txn[method](target, ...rest) : target[method](...rest);
}

function required(value) {
    if (value === undefined)
        throw new McompError({status: "NOT_FOUND", text: "there is none"});
    return value;
}

async function collect(iterator) {
    const all = [];
    for await (const member of iterator)
        all.push(member);
    return all;
}

const OPERATIONS = {
    reset: () => [handles, jobs].forEach((map) => map.clear()),
    put: (step, txn) => call(txn, dict(step), "set", untag(step.key), untag(step.value),
        {expireMs: step.expire_ms, ifAbsent: step.if_absent, ifPresent: step.if_present}),
    get: async (step) => required(await dict(step).get(untag(step.key))),
    pop: async (step) => required(await dict(step).pop(untag(step.key))),
    remove: (step, txn) => call(txn, dict(step), "delete", untag(step.key)),
    add: (step, txn) => call(txn, dict(step), "add", untag(step.key), untag(step.value), {expireMs: step.expire_ms}),
    renew: async (step) => required(await dict(step).renew(untag(step.key), step.expire_ms)),
    count: (step) => dict(step).count(),
    items: (step) => collect(dict(step)),
    clear: (step) => dict(step).clear(),
    async allow(step) {
        const {allowed, left} = await grids[step.grid].limiter(step.name, step.limit, {perMs: step.per_ms, strict: step.strict})
            .allow(untag(step.key), step.count);
        return [allowed, left];
    },
    push: async (step, txn) => void await call(txn, queue(step), "put", untag(step.value), {delayMs: step.delay_ms}),
    async take(step) {
        const job = required(await queue(step).take());
        jobs.set(step.name, job);
        return [job.data, job.attempts];
    },
    done: (step, txn) => call(txn, jobs.get(step.name), "done"),
    retry: (step, txn) => call(txn, jobs.get(step.name), "retry", {delayMs: step.delay_ms}),
    counts: (step) => queue(step).counts().then(({waiting, delayed, taken, failed}) => [waiting, delayed, taken, failed]),
    async failed(step) {
        const failed = await queue(step).failed();
        failed.forEach((job) => jobs.set(step.name, job));
        return failed.map((job) => job.data);
    },
    append: (step, txn) => call(txn, log(step), "append", untag(step.value)),
    read: async (step) => (await collect(log(step).read({after: step.after, waitMs: 0}))).map(({number, data}) => [number, data]),
    state: (step) => log(step).state().then(({first, last}) => [first, last]),
    async transaction(step) {
        const txn = grids[step.grid].transaction();
        for (const change of step.steps)
            await OPERATIONS[change.op](change, txn);
        const {committed, refused} = await txn.commit();
        return committed || refused.step;
    },
};

for await (const line of createInterface({input: process.stdin})) {
    const step = JSON.parse(line);
    try {
        console.log(JSON.stringify({value: tag(await OPERATIONS[step.op](step))}));
    } catch (error) {
        console.log(JSON.stringify({error: error instanceof TypeError ? "INVALID_ARGUMENT" : error.status ?? "UNKNOWN", text: error.message}));
    }
}
await Promise.all(grids.map((grid) => grid.close()));
