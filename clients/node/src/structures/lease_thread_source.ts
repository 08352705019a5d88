// SPDX-License-Identifier: Apache-2.0
// Source code of the thread that lease_thread.ts starts. It is a string and uses only built-in modules, so that it works unchanged in any bundle.

/** Indexes of the 64-bit words of a slot, which describes one lease in shared memory. Only the main thread writes them. */
export const WORDS = {
    version: 0, // odd while the words from `target` on are being changed
    due: 1, // process.hrtime.bigint() at which the thread takes over the lease, or 0 if the slot is free
    target: 2, address: 3, length: 4, partId: 5, leaseMs: 6, renewalMs: 7,
    number: 8, token: 9, // identify the job; 0 while the take is in flight
    session: 10, lane: 11, generation: 12, sequence: 13, // TransactionId of the take
    isDone: 14, // the program has finished the job, and the node may not know yet
} as const;
export const SLOT_WORDS = 16;

export const SOURCE = String.raw`
const {parentPort} = require("node:worker_threads");
const WORDS = ${JSON.stringify(WORDS)}, SLOT_WORDS = ${SLOT_WORDS};
const CHECK_MS = 100, RETRY_MS = 1000, BLOCK_BYTES = 65536n;
const OK = 1n, NOT_FOUND = 6n, COMMITTED = 1n;
const DECIDE = 28, RESOLVE = 29, EXECUTE_STEPS = 62, TRANSACTION = 26, JOB_KEEP = 10, JOB_DONE = 11, JOB_RETRY = 12; // fields in mcomp.proto
const tables = [], targets = new Map(), leases = new Map(); // leases holds copies of slots, plus the thread's own state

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

// Returns the fields of a message by their numbers.
function parse(bytes = Buffer.alloc(0)) {
    const fields = {};
    while (bytes.length > 0) {
        const [tag, rest] = readVarint(bytes), type = tag & 7n;
        [fields[tag >> 3n], bytes] = type === 0n ? readVarint(rest) : type === 2n ? readSized(rest) : [undefined, rest.subarray(type === 1n ? 8 : 4)];
    }
    return fields;
}

// ---- connections ----

function connect({host, port}, {tls, identity}) {
    if (!tls)
        return require("node:net").connect({host, port});
    const checkServerIdentity = (_, {subjectaltname = ""}) => subjectaltname.split(", ").includes("URI:" + identity) ? undefined : new Error("wrong node");
    return require("node:tls").connect({host, port, ...tls, checkServerIdentity});
}

// Connects to a node's primary and calls use(request). request(op) sends a request, and resolves to the fields of the response.
async function withConnection(target, use) {
    const socket = connect(target.endpoints[0], target), pending = new Map();
    let input = Buffer.alloc(0), id = 1n;
    const closed = new Promise((_, reject) => socket.on("error", reject).on("close", reject));
    const send = (frame) => Promise.race([closed, new Promise((resolve) => {
        pending.set(id++, resolve);
        socket.write(frame);
    })]);
    socket.setNoDelay(true).setTimeout(target.timeoutMs, () => socket.destroy()).on("data", (bytes) => {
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
        if ((await send(target.hello))[2] !== OK)
            throw new Error("refused");
        await use((op) => send(sized([uint(1, id), op])));
    } finally {
        socket.destroy();
    }
}

// Calls action(list, request, target) for the leases of one node. A replicated node is tried at both addresses.
async function withFailover(target, list, action) {
    for (let tries = target.endpoints.length; tries > 0; tries--) {
        try {
            return await withConnection(target, (request) => action(list, request, target));
        } catch {
            target.endpoints.push(target.endpoints.shift());
        }
    }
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

// Sends a step for the lease's job, if it has one. NOT_FOUND may mean that the queue has grown, so retry with each possible length: it grows by half.
async function sendStep(lease, request, {segmentSize}, kind, ...fields) {
    const maxLength = segmentSize - lease.address % segmentSize;
    for (let {length} = lease; lease.number;) {
        const part = message(1, uint(1, lease.address), uint(2, length), fixed(3, lease.partId));
        const step = message(5, part, message(kind, uint(1, lease.number), uint(2, lease.token), ...fields));
        const status = (await request(message(EXECUTE_STEPS, message(2, step))))[2];
        if (status === OK || (status === NOT_FOUND && length >= maxLength))
            return;
        if (status !== NOT_FOUND)
            throw new Error("not changed");
        length = (length * 3n / 2n + BLOCK_BYTES - 1n) / BLOCK_BYTES * BLOCK_BYTES;
        length = length < maxLength ? length : maxLength;
    }
}

const after = (ms) => process.hrtime.bigint() + BigInt(ms) * 1000000n;

const renew = (list, request, target) => Promise.all(list.map(async (lease) => {
    const next = after(lease.renewalMs);
    await resolve(lease, request);
    await sendStep(lease, request, target, JOB_KEEP, uint(3, lease.leaseMs));
    lease.next = lease.number ? next : Infinity;
}));

// If the program crashed, its jobs are left to expire, so that the attempts count.
const release = (isClean) => async (list, request, target) => {
    await Promise.all(list.map((lease) => resolve(lease, request))); // first, or pending takes would get the released jobs
    await Promise.all(list.map((lease) => lease.isDone ? sendStep(lease, request, target, JOB_DONE)
        : (isClean || lease.isResolved) && sendStep(lease, request, target, JOB_RETRY, uint(4, 1))));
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

// Returns the leases that are due at the given time, grouped by target.
function findDue(now) {
    const found = new Map();
    tables.forEach((table, number) => {
        for (let at = 0; at < table.length; at += SLOT_WORDS) {
            const due = Atomics.load(table, at + WORDS.due), lease = due && due <= now && readSlot(table, at, number * table.length + at);
            const target = lease && lease.next <= now && targets.get(lease.target);
            if (target)
                (found.get(target) ?? found.set(target, []).get(target)).push(lease);
        }
    });
    return found;
}

setInterval(() => {
    for (const [target, list] of findDue(process.hrtime.bigint())) {
        if (target.isBusy)
            continue;
        target.isBusy = true;
        for (const lease of list)
            lease.next = after(lease.renewalMs < RETRY_MS ? lease.renewalMs : RETRY_MS);
        withFailover(target, list, renew).finally(() => (target.isBusy = false));
    }
}, CHECK_MS);

parentPort.on("message", async ({table, id, target, exit}) => {
    if (table) {
        tables.push(table);
    } else if (target) {
        targets.set(id, target);
    } else if (exit) {
        await Promise.all([...findDue(Infinity)].map(([target, list]) => withFailover(target, list, release(exit.isClean))));
        Atomics.store(exit.finished, 0, 1);
        Atomics.notify(exit.finished, 0);
    } else {
        targets.delete(id);
    }
});
`;
