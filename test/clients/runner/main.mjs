// SPDX-License-Identifier: Apache-2.0
// Runs scenario steps with the Node client. See ../README.md.
import {createRequire} from "node:module";
import {createInterface} from "node:readline";

const {Grid, McompError} = createRequire(import.meta.url)(process.env.MCOMP_CLIENT),
    TIMEOUT_MS = 300000;
const grids = await Promise.all(
    process.argv.slice(2).map((config) => Grid.open({config, timeoutMs: TIMEOUT_MS, connectTimeoutMs: TIMEOUT_MS})),
);
const handles = new Map(),
    jobs = new Map(); // jobs: the job most recently taken from each queue
const last = new Map(); // the version from the last `entry`, and the job number from the last `push_unique`
const STATES = ["waiting", "delayed", "taken", "failed"];

const PARSERS = {
    t: (text) => Buffer.from(text, "hex").toString("utf16le"),
    b: (text) => Buffer.from(text, "hex"),
    r: Number,
    i: (text) => (Number.isSafeInteger(Number(text)) ? Number(text) : BigInt(text)),
};

function mapMembers(value, convert) {
    return Array.isArray(value)
        ? value.map(convert)
        : Object.fromEntries(Object.entries(value).map((entry) => entry.map(convert)));
}

function untag(tree) {
    if (typeof tree === "string") return PARSERS[tree[0]](tree.slice(2));
    return tree && typeof tree === "object" ? mapMembers(tree, untag) : tree;
}

function tag(value = null) {
    if (typeof value === "string") return `t:${Buffer.from(value, "utf16le").toString("hex")}`;
    if (Buffer.isBuffer(value)) return `b:${value.toString("hex")}`;
    if (Object.is(value, -0)) return "r:-0";
    if (typeof value === "number" || typeof value === "bigint")
        return `${typeof value === "bigint" || Number.isSafeInteger(value) ? "i" : "r"}:${value}`;
    return value && typeof value === "object" ? mapMembers(value, tag) : value;
}

function open({grid, name}, kind, options) {
    const id = `${grid} ${kind} ${name}`;
    if (!handles.has(id)) handles.set(id, grids[grid][kind](name, options));
    return handles.get(id);
}

const dict = (step) => open(step, step.cache ? "cache" : "dict", {nodes: step.nodes});
const queue = (step) => open(step, "jobs", {attempts: step.attempts, leaseMs: TIMEOUT_MS});
const limiter = (step) => grids[step.grid].limiter(step.name, step.limit, {perMs: step.per_ms, strict: step.strict});
const condition = (step) => (step.if_version ? {ifVersion: last.get("version")} : {});
const numberOrKey = (step) => ("key" in step ? untag(step.key) : last.get("number"));
const log = (step) => open(step, "log", {});

/** Calls a method of the target, or adds the same change to a transaction. */
function call(txn, target, method, ...rest) {
    return txn ? txn[method](target, ...rest) : target[method](...rest);
}

function required(value) {
    if (value === undefined) throw new McompError({status: "NOT_FOUND", text: "there is none"});
    return value;
}

async function collect(iterator) {
    const all = [];
    for await (const member of iterator) all.push(member);
    return all;
}

const OPERATIONS = {
    reset: () => [handles, jobs, last].forEach((map) => map.clear()),
    put: (step, txn) =>
        call(txn, dict(step), "set", untag(step.key), untag(step.value), {
            expireMs: step.expire_ms,
            ifAbsent: step.if_absent,
            ifPresent: step.if_present,
            ...condition(step),
            keepExpiry: step.keep_expiry,
        }),
    get: async (step) => required(await dict(step).get(untag(step.key))),
    pop: async (step) => required(await dict(step).pop(untag(step.key))),
    remove: (step, txn) => call(txn, dict(step), "delete", untag(step.key), condition(step)),
    check: (step, txn) => txn.check(dict(step), untag(step.key), last.get("version")),
    add: async (step, txn) =>
        required(
            await call(txn, dict(step), "add", untag(step.key), untag(step.value), {
                expireMs: step.expire_ms,
                ifPresent: step.if_present,
            }),
        ),
    async entry(step) {
        const entry = await dict(step).entry(untag(step.key));
        last.set("version", entry?.version ?? 0n);
        return required(entry).value;
    },
    double: (step) => dict(step).update(untag(step.key), (value) => (value === undefined ? 1 : 2 * value)),
    ttl: (step) =>
        dict(step)
            .ttlMs(untag(step.key))
            .then(required)
            .then((ms) => (ms === Infinity ? -1 : Math.ceil(ms / 3600000))),
    persist: (step) => dict(step).persist(untag(step.key)),
    async get_many(step) {
        const keys = untag(step.keys),
            found = await dict(step).getMany(keys);
        return keys.map((key) => (found.has(key) ? [found.get(key)] : []));
    },
    put_many: (step) =>
        dict(step).setMany(
            step.keys.map((key, i) => untag([key, step.values[i]])),
            {expireMs: step.expire_ms},
        ),
    remove_many: (step) => dict(step).deleteMany(untag(step.keys)),
    renew: async (step) => required(await dict(step).renew(untag(step.key), step.expire_ms)),
    count: (step) => dict(step).count(),
    items: (step) => collect(dict(step).entries({prefix: untag(step.prefix)})),
    clear: (step) => dict(step).clear(),
    allow: (step) =>
        limiter(step)
            .allow(untag(step.key), step.count)
            .then(({allowed, left}) => [allowed, left]),
    peek: (step) =>
        limiter(step)
            .peek(untag(step.key), step.count)
            .then(({allowed, left}) => [allowed, left]),
    reset_limit: (step) => limiter(step).reset(untag(step.key)),
    push: async (step, txn) => void (await call(txn, queue(step), "put", untag(step.value), {delayMs: step.delay_ms})),
    async push_unique(step, txn) {
        const key = untag(step.key),
            value = untag(step.value),
            options = {delayMs: step.delay_ms};
        if (txn) return txn.put(queue(step), value, {...options, key});
        const {added, number} = await (step.period_ms
            ? queue(step).putPeriodic(key, value, step.period_ms)
            : queue(step).putUnique(key, value, options));
        last.set("number", number);
        return added;
    },
    lookup: (step) =>
        queue(step)
            .get(numberOrKey(step))
            .then(required)
            .then(({data, state}) => [data, STATES.indexOf(state) + 1]),
    cancel: (step) => queue(step).cancel(numberOrKey(step)),
    async take_any(step) {
        const worker = grids[step.grid].worker([queue(step), step.second]);
        let taken;
        await worker.run((value) => {
            taken = value;
            worker.stop();
        });
        return taken;
    },
    async take(step) {
        const job = required(await queue(step).take());
        jobs.set(step.name, job);
        return [job.data, job.attempts];
    },
    done: (step, txn) => call(txn, jobs.get(step.name), "done"),
    retry: (step, txn) => call(txn, jobs.get(step.name), "retry", {delayMs: step.delay_ms, error: untag(step.error)}),
    postpone: (step) => jobs.get(step.name).postpone(step.delay_ms ?? 0),
    push_many: (step) => queue(step).putMany(untag(step.values), {delayMs: step.delay_ms}),
    clear_jobs: (step) => queue(step).clear(),
    drop_dict: (step) => dict(step).drop(),
    drop_limiter: (step) => limiter(step).drop(),
    drop_queue: (step) => queue(step).drop(),
    drop_log: (step) => log(step).drop(),
    counts: (step) =>
        queue(step)
            .counts()
            .then(({waiting, delayed, taken, failed}) => [waiting, delayed, taken, failed]),
    async failed(step) {
        const failed = await queue(step).failed();
        failed.forEach((job) => jobs.set(step.name, job));
        return failed.map((job) => job.data);
    },
    async errors(step) {
        const failed = [];
        let cursor;
        do {
            const page = await queue(step).failedPage({limit: step.page, cursor});
            failed.push(...page.jobs);
            cursor = page.cursor;
        } while (cursor !== undefined);
        return failed
            .sort((a, b) => a.number - b.number)
            .map(({data, error = "", failedAt}) => [data, error, failedAt !== undefined]);
    },
    retry_failed: (step) => queue(step).retryFailed(),
    remove_failed: (step) => queue(step).removeFailed(),
    append: (step, txn) => call(txn, log(step), "append", untag(step.value)),
    read: async (step) =>
        (await collect(log(step).read({after: step.after, skipGaps: step.skip_gaps, waitMs: 0}))).map(
            ({number, data}) => [number, data],
        ),
    state: (step) =>
        log(step)
            .state()
            .then(({first, last}) => [first, last]),
    async transaction(step) {
        const txn = grids[step.grid].transaction();
        for (const change of step.steps) await OPERATIONS[change.op](change, txn);
        const {committed, refused} = await txn.commit();
        return committed || refused.step;
    },
};

for await (const line of createInterface({input: process.stdin})) {
    const step = JSON.parse(line);
    try {
        console.log(JSON.stringify({value: tag(await OPERATIONS[step.op](step))}));
    } catch (error) {
        console.log(
            JSON.stringify({
                error: error instanceof TypeError ? "INVALID_ARGUMENT" : (error.status ?? "UNKNOWN"),
                text: error.message,
            }),
        );
    }
}
await Promise.all(grids.map((grid) => grid.close()));
