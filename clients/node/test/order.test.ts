// SPDX-License-Identifier: Apache-2.0
// Tests that the calls of one handle take effect in order, without being awaited.
import assert from "node:assert/strict";
import {describe, mock, test} from "node:test";
import {Opener} from "../src/structures/opener.js";
import {Run} from "../src/txn/run.js";
import {failure, TestGrid} from "./lib.js";

const TEXT = "x".repeat(1000);
const SMALL = {size: 1 << 20};
const upTo = (count: number) => Array.from({length: count}, (_, i) => i + 1);

describe("calls that are not awaited", () => {
    const shared = TestGrid.shared({nodes: 1, segment_size: "32MiB"});

    test(
        "behave like those of a Map while a dictionary grows",
        shared(async (grid) => {
            const dict = grid.dict<string>("states", SMALL);
            const model = new Map<string, string>();
            const calls: Promise<unknown>[] = [];
            const expect = (call: Promise<unknown>, result: unknown) =>
                calls.push(call.then((got) => assert.deepEqual(got, result)));
            let seed = 1;
            const random = (below: number) => (seed = (seed * 48271) % 0x7fffffff) % below;
            for (const i of upTo(8000)) {
                const key = `k${(i >> 2) + random(3)}`,
                    other = `k${i >> 2}`,
                    value = i + TEXT.repeat(random(4));
                const kind = random(10);
                if (i === 700) {
                    calls.push(dict.clear());
                    model.clear();
                } else if (kind === 0) expect(dict.get(key), model.get(key));
                else if (kind === 1)
                    expect(
                        dict.getMany([key, other]).then((found) => found.get(key)),
                        model.get(key),
                    );
                else if (kind === 2) expect(dict.delete(key), model.delete(key));
                else if (kind === 3) {
                    calls.push(
                        dict.setMany([
                            [key, value],
                            [other, value],
                        ]),
                    );
                    model.set(key, value).set(other, value);
                } else {
                    const ifAbsent = kind === 4,
                        isStored = !ifAbsent || !model.has(key);
                    expect(dict.set(key, value, {ifAbsent}), isStored);
                    if (isStored) model.set(key, value);
                }
                if (i % 500 === 0) await Promise.all(calls.splice(0));
            }
            assert.deepEqual(await dict.getMany(model.keys()), model);
            assert.ok((await grid.region("dict/states")).info.length > SMALL.size);
            assert.equal(dict["store"].order["tails"].size, 0);
        }),
    );

    test("keep their order on a queue, log or counter, and share requests", (t) =>
        shared(async (grid) => {
            const queue = grid.jobs("mails", SMALL),
                log = grid.log("events"),
                dict = grid.dict("counts");
            const {mock} = t.mock.method(Run.prototype, "executed");
            const numbers = upTo(2000);
            const mixed = grid.jobs("mixed", SMALL);
            const lengths = [1, 3999, 4000, 4001, 30000, 5000, 4000];
            const puts = upTo(200).map((i) =>
                mixed.put("x".repeat(lengths[i % lengths.length]!), {key: i % 3 ? undefined : String(i).repeat(80)}),
            );
            const given = await Promise.all(puts);
            assert.deepEqual(
                given,
                [...given].sort((a, b) => a - b),
            );
            for (const call of [() => queue.put(TEXT), () => log.append(TEXT), () => dict.add("n")]) {
                const before = mock.calls.length;
                assert.deepEqual(await Promise.all(numbers.map(() => call())), numbers);
                assert.ok(mock.calls.length - before < numbers.length / 2, String(call));
            }
            const put = () => queue.put(1, {key: "k"});
            assert.deepEqual(await Promise.all([queue.put(1), put(), put(), queue.cancel("k"), put()]), [
                2001,
                2002,
                2002,
                true,
                2003,
            ]);
        })());

    test("share requests when gets and sets alternate", (t) =>
        shared(async (grid) => {
            const dict = grid.dict("mixed");
            const [key, sameHash] = ["plumless", "buckeroo"] as const;
            const {mock} = t.mock.method(Run.prototype, "run");
            await dict.set(sameHash, "other");
            const before = mock.calls.length;
            const values = upTo(100).map((i) => [i, i + 0.5, `grün${i}`, {i}, Buffer.of(i)][i % 5]);
            const pairs = await Promise.all(
                values.map((value) => Promise.all([dict.set(key, value), dict.entry(key)])),
            );
            assert.deepEqual(
                pairs.map(([, entry]) => entry!.value),
                values,
            );
            assert.equal(new Set(pairs.map(([, entry]) => entry!.version)).size, values.length);
            assert.deepEqual(pairs.at(-1)![1], await dict.entry(key));
            assert.ok(mock.calls.length - before < values.length / 2);
            const [, , first, second, ttlMs, other] = await Promise.all([
                dict.set(key, 0),
                dict.set(key, Buffer.alloc(9000), {expireMs: 1e8}),
                dict.get(key),
                dict.get(key),
                dict.ttlMs(key),
                dict.get(sameHash),
            ]);
            (first as Buffer).fill(1);
            assert.deepEqual([second, ttlMs! <= 1e8, other], [Buffer.alloc(9000), true, "other"]);
            const refused = [dict.set(key, 1), dict.set(key, 2, {ifAbsent: true}), dict.get(key)];
            assert.deepEqual(await Promise.all(refused), [true, false, 1]);
        })());

    test(
        "do not overtake an add that is refused",
        shared(async (grid) => {
            const dict = grid.dict("counts");
            await Promise.all([dict.set("t", "text"), failure(dict.add("t")), dict.set("t", 6)]);
            assert.equal(await dict.get("t"), 6);
        }),
    );

    test(
        "fail one by one",
        shared(async (grid) => {
            const dict = grid.dict("counts");
            const cancel = new AbortController();
            const statusOf = (call: Promise<unknown>) =>
                failure(call).then((error) => [error.status, error.isOutcomeUnknown]);
            const calls = [
                dict.add("n"),
                dict.add("n"),
                statusOf(dict.add("n", 1, {signal: cancel.signal})),
                statusOf(dict.add("n", 2n ** 63n - 1n)),
                statusOf(dict.set("n", 0, {expireMs: 1e15})),
                dict.add("n"),
            ];
            cancel.abort();
            assert.deepEqual(await Promise.all(calls), [
                1,
                2,
                ["CANCELLED", false],
                ["INVALID_ARGUMENT", false],
                ["INVALID_ARGUMENT", false],
                3,
            ]);
        }),
    );

    test(
        "take effect once if the response to their shared request is lost",
        shared(async (grid) => {
            const dict = grid.dict("counts");
            const conn = grid["context"].conn(0),
                take = conn["takeResponse"].bind(conn);
            conn["takeResponse"] = (response) => {
                if (response.result.case !== "transaction" || response.result.value.steps.length < 2)
                    return take(response);
                conn["takeResponse"] = take;
                setImmediate(() => conn["onLost"]({status: "UNAVAILABLE", text: "the test has cut the connection"}));
                return true;
            };
            assert.deepEqual(await Promise.all(upTo(150).map(() => dict.add("n"))), upTo(150));
            assert.equal(conn["takeResponse"], take);
        }),
    );
});

describe("a new handle", () => {
    const shared = TestGrid.shared({nodes: 1, segment_size: "16MiB"});

    test(
        "opens its structure only if that was replaced, or the options differ",
        shared(async (grid) => {
            const useAll = async () => [
                await grid.dict("d").add("n", 1),
                await grid.jobs("q").put(1),
                await grid.log("l").append(1),
            ];
            await useAll();
            const open = mock.method(Opener.prototype, "open").mock;
            try {
                assert.deepEqual(await useAll(), [2, 2, 2]);
                assert.equal(open.callCount(), 0);
                await grid.dict("d", {nodes: 1}).get("n");
                assert.equal(open.callCount(), 1);
            } finally {
                open.restore();
            }
            assert.equal((await failure(grid.cache("d").get("n"))).status, "FAILED_PRECONDITION");
            for (const name of ["dict/d", "jobs/q", "log/l"]) await grid.dropRegion(name);
            assert.deepEqual(await useAll(), [1, 1, 1]);
        }),
    );
});
