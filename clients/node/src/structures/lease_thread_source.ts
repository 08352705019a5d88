// SPDX-License-Identifier: Apache-2.0
// Source code of the thread that lease_thread.ts starts. It is a string and uses only built-in modules, so that it works unchanged in any bundle.
import {ENTRY_BYTES, EXTENDED_FIELDS, Flag, PLAIN_FIELDS} from "../regions/directory.js";

/** Indexes of the 64-bit words of a slot, which describes one lease in shared memory. Only the main thread writes them. */
export const WORDS = {
    version: 0, // odd while the words from `grid` on are being changed
    due: 1, // process.hrtime.bigint() at which the thread takes over the lease, or 0 if the slot is free
    grid: 2, address: 3, length: 4, partId: 5, leaseMs: 6, renewalMs: 7,
    number: 8, token: 9, // identify the job; 0 while the take is in flight
    session: 10, lane: 11, generation: 12, sequence: 13, // TransactionId of the take
    isDone: 14, // the program has finished the job, and the node may not know yet
    entry: 15, // address of the queue's entry in the region directory
} as const;
export const SLOT_WORDS = 16;

export const SOURCE = String.raw`
const {parentPort} = require("node:worker_threads");
const WORDS = ${JSON.stringify(WORDS)}, SLOT_WORDS = ${SLOT_WORDS};
const CHECK_MS = 100, RETRY_MS = 1000;
const ENTRY_BYTES = ${ENTRY_BYTES}, FLAGS_AT = 12, EXTENDED = ${Flag.EXTENDED};
const PLAIN_FIELDS = ${JSON.stringify(PLAIN_FIELDS)}, EXTENDED_FIELDS = ${JSON.stringify(EXTENDED_FIELDS)};
const OK = 1n, COMMITTED = 1n;
const DECIDE = 28, RESOLVE = 29, EXECUTE_STEPS = 62, TRANSACTION = 26, JOB_KEEP = 10, JOB_DONE = 11, JOB_RETRY = 12; // fields in mcomp.proto
const READ = 9, STATUS = 14, ADDED_NODES = 101n; // field numbers in mcomp.proto
const busy = new Set(); // the nodes with renewals in flight
const tables = [], grids = new Map(), leases = new Map(); // leases holds copies of slots, plus the thread's own state

// ---- protobuf ----

function varint(value) {
    const bytes = [];
    for (value = BigInt(value); value > 127n; value >>= 7n)
        bytes.push(Number(value & 127n) | 128);
    return Buffer.from([...bytes, Number(value)]);
}
const sized = (fields) => Buffer.concat([varint(Buffer.concat(fields).length), ...fields]);
const uint = (field, value) => Buffer.concat([varint(field << 3), varint(value)]);
const message = (field, ...fields) => Buffer.concat([varint(field << 3 | 2), sized(fields)]);

function fixed(field, value) {
    const bytes = Buffer.alloc(8);
    bytes.writeBigUInt64LE(value);
    return Buffer.concat([varint(field << 3 | 1), bytes]);
}

// Returns the value and the bytes after it, or undefined if it is incomplete.
function readVarint(bytes) {
    const last = bytes.findIndex((byte) => byte < 128);
    return last < 0 ? undefined : [bytes.subarray(0, last + 1).reduceRight((sum, byte) => sum << 7n | BigInt(byte & 127), 0n), bytes.subarray(last + 1)];
}

// Like readVarint(), for a length-prefixed byte string.
function readSized(bytes) {
    const [length, rest] = readVarint(bytes) ?? [];
    return rest && rest.length >= length ? [rest.subarray(0, Number(length)), rest.subarray(Number(length))] : undefined;
}

// Yields the number and value of each field of a message.
function* readFields(bytes = Buffer.alloc(0)) {
    for (let value; bytes.length > 0;) {
        const [tag, rest] = readVarint(bytes), type = tag & 7n;
        [value, bytes] = type === 0n ? readVarint(rest) : type === 2n ? readSized(rest) : [undefined, rest.subarray(type === 1n ? 8 : 4)];
        yield [tag >> 3n, value];
    }
}

const parse = (bytes) => Object.fromEntries(readFields(bytes));

// ---- connections ----

function connect({nodes, tls, identityPrefix}, node) {
    const [{host, port}] = nodes[node], identity = identityPrefix + node;
    if (!tls)
        return require("node:net").connect({host, port});
    const checkServerIdentity = (_, {subjectaltname = ""}) => subjectaltname.split(", ").includes("URI:" + identity) ? undefined : new Error("wrong node");
    return require("node:tls").connect({host, port, ...tls, checkServerIdentity});
}

// Connects to a node's primary and calls use(request). request(op) sends a request, and resolves to the fields of the response.
async function withConnection(grid, node, use) {
    const socket = connect(grid, node), pending = new Map();
    let input = Buffer.alloc(0), id = 1n;
    const closed = new Promise((_, reject) => socket.on("error", reject).on("close", reject));
    const send = (frame) => Promise.race([closed, new Promise((resolve) => {
        pending.set(id++, resolve);
        socket.write(frame);
    })]);
    socket.setNoDelay(true).setTimeout(grid.timeoutMs, () => socket.destroy()).on("data", (bytes) => {
        try {
            input = Buffer.concat([input, bytes]);
            for (let frame; (frame = readSized(input)); input = frame[1]) {
                const response = parse(frame[0]);
                pending.get(response[1])?.(response);
            }
        } catch (error) {
            socket.destroy(error);
        }
    });
    try {
        if ((await send(grid.hello))[2] !== OK)
            throw new Error("refused");
        await use((op) => send(sized([uint(1, id), op])));
    } finally {
        socket.destroy();
    }
}

// Like withConnection(), but ignores errors. A replicated node is tried at both addresses.
async function withFailover(grid, node, use) {
    const endpoints = grid.nodes[node] ?? [];
    for (let tries = endpoints.length; tries > 0; tries--) {
        try {
            return await withConnection(grid, node, use);
        } catch {
            endpoints.push(endpoints.shift());
        }
    }
}

// ---- queues that have grown or moved ----

const nodeOf = (lease) => Number(lease.address / grids.get(lease.grid).segmentSize);

function parseEndpoint(bytes) {
    const [, host, port] = /^\[?(.*?)\]?:(\d+)$/.exec(bytes.toString());
    return {host, port: Number(port)};
}

async function learnAddedNodes(grid, request) {
    const status = (await request(message(STATUS, uint(2, 1))))[STATUS];
    const added = [...readFields(status)].filter(([field]) => field === ADDED_NODES).map(([, node]) => parse(node));
    added.forEach(({1: home, 2: second}, i) => grid.nodes[grid.initialNodes + i] ??= [home, second].filter(Boolean).map(parseEndpoint));
}

// Reads the queue's directory entry. Returns true if it has changed. If it belongs to another region by now, the queue's id is not found there.
async function relocate(grid, lease, request) {
    const entry = parse((await request(message(READ, uint(1, lease.entry), uint(2, ENTRY_BYTES))))[READ])[1];
    const at = entry.readUInt32LE(FLAGS_AT) & EXTENDED ? EXTENDED_FIELDS : PLAIN_FIELDS;
    const address = entry.readBigUInt64LE(at.address), length = entry.readBigUInt64LE(at.length);
    if (length === 0n || (address === lease.address && length === lease.length))
        return false;
    if (!grid.nodes[address / grid.segmentSize])
        await learnAddedNodes(grid, request);
    Object.assign(lease, {address, length});
    return true;
}

// Returns the leases of grids that are open, in one list for each node.
function groupByNode(list) {
    const groups = new Map();
    for (const lease of list.filter(({grid}) => grids.has(grid))) {
        const key = lease.grid + " " + nodeOf(lease);
        (groups.get(key) ?? groups.set(key, []).get(key)).push(lease);
    }
    return [...groups];
}

// Calls action(list, request) for the leases of one node, and again for those that got no result if their queue has changed.
async function visit(list, action) {
    const grid = grids.get(list[0].grid), moved = [];
    list.forEach((lease) => lease.hasResult = false);
    await withFailover(grid, nodeOf(list[0]), (request) => action(list, request));
    const failed = list.filter((lease) => lease.number && !lease.hasResult);
    if (failed.length > 0)
        await withFailover(grid, grid.initialNodes - 1, (request) =>
            Promise.all(failed.map(async (lease) => await relocate(grid, lease, request) && moved.push(lease))));
    await Promise.all(groupByNode(moved).map(([, group]) => visit(group, action)));
}

// ---- leases ----

// Cancels a take at its node, or records its job if it has already executed. Resolve alone would wait for a request from another connection.
async function resolve(lease, request) {
    if (lease.number || lease.isResolved)
        return;
    const id = message(1, uint(1, lease.session), uint(2, lease.lane), fixed(3, lease.generation), uint(4, lease.sequence));
    await request(message(DECIDE, id));
    const response = await request(message(RESOLVE, id, uint(2, 1))), {1: outcome, 5: answer} = parse(response[TRANSACTION]);
    if (response[2] !== OK)
        throw new Error("not resolved");
    if (outcome === COMMITTED && answer?.length)
        ({1: lease.number, 2: lease.token} = parse(parse(readSized(answer)[0])[7]));
    lease.isResolved = true;
}

// Sends a step for the lease's job, if it has one.
async function sendStep(lease, request, kind, ...fields) {
    const part = message(1, uint(1, lease.address), uint(2, lease.length), fixed(3, lease.partId));
    const step = () => message(5, part, message(kind, uint(1, lease.number), uint(2, lease.token), ...fields));
    lease.hasResult = !lease.number || (await request(message(EXECUTE_STEPS, message(2, step()))))[2] === OK;
}

const after = (ms) => process.hrtime.bigint() + BigInt(ms) * 1000000n;

const renew = (list, request) => Promise.all(list.map(async (lease) => {
    const next = after(lease.renewalMs);
    await resolve(lease, request);
    await sendStep(lease, request, JOB_KEEP, uint(3, lease.leaseMs));
    if (lease.hasResult)
        lease.next = lease.number ? next : Infinity;
}));

// If the program crashed, its jobs are left to expire, so that the attempts count.
const release = (isClean) => async (list, request) => {
    await Promise.all(list.map((lease) => resolve(lease, request))); // first, or pending takes would get the released jobs
    await Promise.all(list.map((lease) => lease.isDone ? sendStep(lease, request, JOB_DONE)
        : isClean || lease.isResolved ? sendStep(lease, request, JOB_RETRY, uint(4, 1)) : lease.hasResult = true));
};

// Returns the lease in a slot, or undefined if the slot is being changed.
function readSlot(table, at, key) {
    const version = Atomics.load(table, at + WORDS.version);
    if (leases.get(key)?.version !== version) {
        const lease = Object.fromEntries(Object.entries(WORDS).map(([name, word]) => [name, Atomics.load(table, at + word)]));
        if (version % 2n || Atomics.load(table, at + WORDS.version) !== version)
            return undefined;
        leases.set(key, {...lease, next: 0n});
    }
    return leases.get(key);
}

// Returns the leases that are due at the given time, grouped by node.
function findDue(now) {
    const found = [];
    tables.forEach((table, number) => {
        for (let at = 0; at < table.length; at += SLOT_WORDS) {
            const due = Atomics.load(table, at + WORDS.due), lease = due && due <= now && readSlot(table, at, number * table.length + at);
            if (lease && lease.next <= now)
                found.push(lease);
        }
    });
    return groupByNode(found);
}

setInterval(() => {
    for (const [node, list] of findDue(process.hrtime.bigint())) {
        if (busy.has(node))
            continue;
        busy.add(node);
        for (const lease of list)
            lease.next = after(lease.renewalMs < RETRY_MS ? lease.renewalMs : RETRY_MS);
        visit(list, renew).finally(() => busy.delete(node));
    }
}, CHECK_MS);

parentPort.on("message", async ({table, id, grid, exit}) => {
    if (table) {
        tables.push(table);
    } else if (grid) {
        grid.nodes.push(...grids.get(id)?.nodes.slice(grid.nodes.length) ?? []); // keep the nodes that only this thread knows
        grids.set(id, grid);
    } else if (exit) {
        await Promise.all(findDue(Infinity).map(([, list]) => visit(list, release(exit.isClean))));
        Atomics.store(exit.finished, 0, 1);
        Atomics.notify(exit.finished, 0);
    } else {
        grids.delete(id);
    }
});
`;
