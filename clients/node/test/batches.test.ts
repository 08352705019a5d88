// SPDX-License-Identifier: Apache-2.0
// Tests batches and versions of dictionaries, beyond the scenarios that all clients share.
import {create, fromBinary, toBinary} from "@bufbuild/protobuf";
import assert from "node:assert/strict";
import {describe, test} from "node:test";
import {DictGetManyResultSchema, DictPutManySchema, PartSchema, RequestSchema} from "../src/gen/mcomp_pb.js";
import {decode, encode, encodeInPlace, VALUE_DECODER} from "../src/structures/values.js";
import {BatchItems, decodeValues, deferEntries, encodeBatchHead} from "../src/wire/batches.js";
import {getVarint} from "../src/wire/frame.js";
import {failure, TestGrid, until} from "./lib.js";

const MIB = 1 << 20,
    HOUR = 3600000;
const VALUES = [
    "",
    "grün",
    "\ufffd",
    "\ufeffmark",
    0,
    -1,
    64,
    -(2 ** 52),
    2 ** 53 - 1,
    -(2n ** 63n),
    2n ** 63n - 1n,
    0.5,
    -0,
    null,
    {id: 2n ** 60n},
    Buffer.from([255]),
    ...[32, 33, 122, 125, 126, 127, 128, 16380, 16384].map((length) => "x".repeat(length)),
];

const numbered = (count: number, value: (i: number) => unknown) =>
    new Map(Array.from({length: count}, (_, i) => [`key ${i}`, value(i)]));

test("batches are encoded and decoded as by the generated code", () => {
    const part = create(PartSchema, {address: 1n << 60n, length: 1n << 20n, id: 1n << 63n}),
        items = new BatchItems();
    VALUES.forEach((value, i) => items.addItem("k".repeat(1 + 10 * i), encodeInPlace(value)));
    for (const [i, value] of VALUES.entries()) assert.deepEqual(items.valueAt(i).value, encode(value));
    for (const indexes of [[...VALUES.keys()].slice(0, -2), [1, 2, 3], [0, 7, 20]]) {
        const data = Buffer.concat(items.select(indexes)),
            frame = Buffer.concat([encodeBatchHead(5, 9, "dictPutMany", part, 1n << 40n, data.length), data]);
        const {value: length, end} = getVarint(frame, 0, frame.length),
            {op} = fromBinary(RequestSchema, frame.subarray(end));
        const expected = create(DictPutManySchema, {
            part,
            expireMs: 1n << 40n,
            items: indexes.map((i) => ({key: Buffer.alloc(1 + 10 * i, "k"), value: {value: encode(VALUES[i])}})),
        });
        assert.ok(op.case === "dictPutMany" && length === frame.length - end);
        assert.deepEqual(toBinary(DictPutManySchema, op.value), toBinary(DictPutManySchema, expected));
    }
    const malformed = [
        {case: "text", value: Buffer.from([255])},
        {case: "json", value: Buffer.from("{")},
    ] as const;
    for (const value of [...VALUES.map((value) => encode(value)), ...malformed]) {
        const result = create(DictGetManyResultSchema, {entries: [{}, {value: {value}, version: 1n << 63n}]});
        const encoded = toBinary(DictGetManyResultSchema, result);
        assert.deepEqual(decodeValues(deferEntries(encoded), VALUE_DECODER), [
            undefined,
            decode(result.entries[1]!.value),
        ]);
        assert.deepEqual(decodeValues(deferEntries(encoded.subarray(0, -1)), VALUE_DECODER), []);
    }
});

describe("dictionaries", () => {
    const shared = TestGrid.shared({nodes: 2, segment_size: 16 * MIB});

    test(
        "take batches as Maps, pairs and objects, and copy them at once",
        shared(async (grid) => {
            const dict = grid.dict("d", {nodes: 2, expireMs: HOUR}),
                entries = numbered(VALUES.length, (i) => VALUES[i]),
                bytes = Buffer.from("before");
            await dict.setMany(entries);
            assert.deepEqual(await dict.getMany(entries.keys()), entries);
            const storing = dict.setMany({grün: bytes});
            bytes.fill(0);
            await storing;
            assert.deepEqual(
                [await dict.get("grün"), Math.ceil((await dict.ttlMs("grün"))! / HOUR)],
                [Buffer.from("before"), 1],
            );
            assert.deepEqual([await dict.persist("grün"), await dict.ttlMs("grün")], [true, Infinity]);
            for (const call of [
                () => dict.getMany("key"),
                () => dict.deleteMany(5 as never),
                () => dict.setMany(["ab"] as never),
                () => dict.setMany({new: 1, bad: undefined}),
            ])
                await assert.rejects(call(), TypeError);
            assert.equal((await failure(dict.setMany({new: 1, "": 2}))).status, "INVALID_ARGUMENT");
            await assert.rejects(dict.setMany({new: 1, big: new Uint8Array((16 << 20) + 1)}), /key "big": a value of/);
            assert.equal(await dict.has("new"), false);
        }),
    );

    test(
        "keep long values intact while buffers are reused",
        shared(async (grid) => {
            const dict = grid.dict("d", {size: 8 * MIB}),
                digits = Array.from({length: 60000}, (_, i) => i).join();
            const values = [Buffer.from(digits), digits, 1, `ü${digits}`, {digits}, Buffer.alloc(300000, 7)],
                entries = numbered(values.length, (i) => values[i]);
            await dict.setMany(entries);
            const found = await dict.getMany(entries.keys());
            for (const [key, value] of entries) assert.ok(await dict.set(key, value, {ifPresent: true}));
            assert.deepEqual(await Promise.all([...entries.keys()].map((key) => dict.get(key))), values);
            assert.deepEqual(found, entries);
        }),
    );

    test(
        "grow during a batch, and another handle follows",
        shared(async (grid) => {
            const dict = grid.dict("d", {size: MIB}),
                other = grid.dict("d"),
                entries = numbered(1500, (i) => String(i).padEnd(1000));
            assert.equal((await other.getMany(["key 1"])).size, 0);
            await dict.setMany(entries);
            assert.deepEqual(await other.getMany(entries.keys()), entries);
            assert.equal(await other.deleteMany([...entries.keys(), "none"]), entries.size);
        }),
    );

    test(
        "lose no concurrent update, and give up at the timeout",
        shared(async (grid) => {
            const dict = grid.dict<number>("d");
            const results = await Promise.all(
                Array.from({length: 20}, () => dict.update("n", (value = 0) => value + 1)),
            );
            assert.deepEqual([new Set(results).size, await dict.get("n")], [20, 20]);
            await until(async () => {
                const {status} = await failure(
                    dict.update("n", async () => Number(await dict.add("n")) - 100, {timeoutMs: 200}),
                );
                return status === "ABORTED"; // on a slow machine, a request may time out first
            });
            assert.ok((await dict.get("n"))! > 20);
        }),
    );

    test(
        "queue a program's updates of one key, also behind one that fails or is cancelled",
        shared(async (grid) => {
            let calls = 0;
            const increment = (signal?: AbortSignal) =>
                grid.dict<number>("d").update(
                    "n",
                    (value = 0) => {
                        assert.notEqual(++calls, 3);
                        return value + 1;
                    },
                    {signal},
                );
            const results = await Promise.allSettled(
                Array.from({length: 30}, (_, i) => increment(i === 1 ? AbortSignal.abort() : undefined)),
            );
            assert.deepEqual(
                [results.filter(({status}) => status === "rejected").length, calls, await grid.dict("d").get("n")],
                [2, 29, 28],
            );
        }),
    );

    test(
        "report a failed version check as such in a transaction",
        shared(async (grid) => {
            const dict = grid.dict("d"),
                jobs = grid.jobs("q");
            await dict.set("a", 1);
            const {version} = (await dict.entry("a"))!,
                start = () => grid.transaction().put(jobs, "x", {key: "k"});
            for (const transaction of [
                start().check(dict, "a", version + (1n << 60n)),
                start().set(dict, "a", 2, {ifVersion: 0n}),
                start().delete(dict, "b", {ifVersion: version}),
            ]) {
                const result = await transaction.commit();
                assert.deepEqual(!result.committed && [result.refused?.step, result.refused?.reason], [1, "version"]);
            }
            for (const attempt of [1, 2])
                assert.deepEqual(
                    (await start().check(dict, "a", version).commitOrThrow()).steps,
                    [1, true],
                    `attempt ${attempt}`,
                );
            for (const options of [{ifVersion: -1n}, {ifVersion: version, ifAbsent: true}])
                assert.equal((await failure(dict.set("a", 3, options))).status, "INVALID_ARGUMENT");
        }),
    );

    test(
        "repeat a batch whose response was lost only if that is safe",
        shared(async (grid, servers) => {
            const retrying = await servers.open({retryWrites: true}),
                dict = grid.dict("d"),
                again = retrying.dict("d");
            await dict.set("a", 1);
            await again.get("a");
            const node = Number((await grid.region("dict/d")).address() / grid.config.segmentSize);
            await servers.do("signal", node, "SIGSTOP");
            const reading = dict.getMany(["a"]),
                writing = failure(dict.setMany({b: 2})),
                long = new Map([
                    ["x", "x".repeat(4001)],
                    ["y", "y".repeat(9000)],
                ]),
                repeating = Promise.all([again.setMany({c: 3}), dict.setMany(long)]);
            await until(() =>
                [grid, retrying].every(
                    (client) => client["conns"][node]!.hasRequestsInFlight && !client["conns"][node]!.hasQueuedRequests,
                ),
            );
            await servers.do("kill", node);
            await servers.do("start", node);
            const {status, isOutcomeUnknown} = await writing;
            await repeating;
            await retrying.close();
            assert.deepEqual(await dict.getMany(long.keys()), long);
            assert.deepEqual(
                [await reading, status, isOutcomeUnknown, await dict.get("c")],
                [new Map([["a", 1]]), "UNAVAILABLE", true, 3],
            );
        }),
    );

    test("advise upgrading an old server", () =>
        TestGrid.withClient({nodes: 1, segment_size: 4 * MIB, unknown: ["dict_put_many"]}, async (grid) => {
            const {status, message, isOutcomeUnknown} = await failure(grid.dict("d").setMany({a: 1}));
            assert.deepEqual([status, isOutcomeUnknown], ["UNIMPLEMENTED", false]);
            assert.match(message, /upgrade the servers first/);
            await grid.dict("d").setMany({long: "x".repeat(4001)}); // needs no batch
            assert.equal(await grid.dict("d").get("long"), "x".repeat(4001));
        }));
});
