// SPDX-License-Identifier: Apache-2.0
// Gets and puts of dictionaries, and transactions, are packed and taken apart as the generated code does it.
import {create, fromBinary, type MessageInitShape, toBinary} from "@bufbuild/protobuf";
import {BinaryWriter} from "@bufbuild/protobuf/wire";
import assert from "node:assert/strict";
import {test} from "node:test";
import {encodeRequest, type Op} from "../src/wire/frame.js";
import {DictPutSchema, ExecuteSchema, RequestSchema, ResponseSchema, Status} from "../src/gen/mcomp_pb.js";
import {encodeExecute} from "../src/wire/items.js";
import {decodeAnswer, encodeGet, encodePut} from "../src/wire/steps.js";

const part = {address: 1n << 40n, length: 1n << 20n, id: (1n << 63n) + 5n}, id = {session: 4000000000, lane: 15, generation: 1n << 62n, sequence: 1n << 50n};

function check(op: Op, regionEpoch = 0n): void {
    for (const [number, timeoutMs] of [[1, 0], [2 ** 40, 0xffffffff]] as const) {
        const expected = toBinary(RequestSchema, create(RequestSchema, {id: BigInt(number), timeoutMs, regionEpoch, op}));
        assert.deepEqual(Buffer.from(encodeRequest(number, timeoutMs, op, regionEpoch)), Buffer.from(new BinaryWriter().bytes(expected).finish()));
    }
}

/** Numbers below a limit, the same in each run. */
function random(seed: number): (limit: number) => number {
    let state = seed;
    return (limit) => {
        state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
        return Math.floor(state / 2 ** 32 * limit);
    };
}

test("requests", () => {
    const get = create(RequestSchema, {op: {case: "dictGet", value: {part, key: Buffer.alloc(200, "k")}}}).op;
    assert(get.case === "dictGet" && encodeGet(1, 0, get.value));
    check(get);
    const values: MessageInitShape<typeof DictPutSchema>["value"][] = [{value: {case: "data", value: Buffer.alloc(4000, 1)}},
        {value: {case: "text", value: new Uint8Array()}}, {value: {case: "json", value: Buffer.from("[]")}}, {value: {case: "integer", value: -5n}}];
    for (const value of values) {
        for (const only of [{case: undefined}, {case: "ifAbsent", value: true}, {case: "ifPresent", value: true}, {case: "ifVersion", value: 5n}] as const) {
            const put = create(DictPutSchema, {key: Buffer.from("key"), value, expireMs: 100000n, only});
            const execute = create(ExecuteSchema, {id, items: {steps: [{part, step: {case: "dictPut", value: put}}]}});
            const isUsual = value!.value!.case !== "integer" && only.case !== "ifVersion";
            assert.equal(encodePut(1, 0, execute.id!, execute.items!.steps[0]!.part!, put) !== undefined, isUsual);
            check({case: "executeSteps", value: execute});
            check({case: "executeSteps", value: {...execute, waitMs: 5}});
        }
    }
});

test("transactions", () => {
    const any = random(1), many = <Item>(make: () => Item) => Array.from({length: any(4)}, make);
    const word = () => (BigInt(any(2 ** 32)) << 32n | BigInt(any(2 ** 32))) >> BigInt(any(65)); // of any length
    const data = () => Buffer.alloc(any(8) === 0 ? any(40000) : any(200), any(256)); // several long ones do not fit: the generated code takes over
    for (let i = 0; i < 2000; i++) {
        const items = {compares: many(() => ({address: word(), expected: data()})), reads: many(() => ({address: word(), length: word()})),
            writes: many(() => ({address: word(), data: data()})), adds: many(() => ({address: word(), delta: word()}))};
        const name = {session: any(2 ** 32), lane: any(16), generation: word(), sequence: word()};
        check({case: "execute", value: {id: name, items, waitMs: any(2) * any(60000)}}, any(2) ? word() : 0n);
    }
    const usual = create(ExecuteSchema, {id, items: {adds: [{address: 1n << 63n, delta: (1n << 64n) - 1n}]}});
    assert(encodeExecute(1, 0, usual, 5n));
});

test("transactions at the limits of numbers and of the packer's room", () => {
    const most = (1n << 64n) - 1n, name = {session: 0xffffffff, lane: 15, generation: most, sequence: most};
    for (let bits = 0n; bits <= 64n; bits++) {
        for (const word of [(1n << bits) - 1n, 1n << bits & most])
            check({case: "execute", value: {id: name, items: {adds: [{address: word, delta: word}], writes: [{address: word, data: new Uint8Array()}]}}}, word);
    }
    for (let length = 65200; length <= 65540; length += 4)
        check({case: "execute", value: {id: name, items: {writes: [{address: most, data: Buffer.alloc(length, 1)}]}, waitMs: 60000}}, most);
    check({case: "execute", value: {id: name, items: {}}});
});

test("answers", () => {
    const pack = (result: MessageInitShape<typeof ResponseSchema>["result"], status = Status.OK) =>
        Buffer.from(toBinary(ResponseSchema, create(ResponseSchema, {id: 7n, status, result})));
    const entry = {value: {value: {case: "text", value: Buffer.alloc(300, "x")}}, version: 1n << 45n, leftMs: 5n} as const;
    const usual = [pack({case: "dictGet", value: {entry}}), pack({case: "dictGet", value: {}}),
        pack({case: "transaction", value: {outcome: 1, steps: [{found: true, version: 9n}]}}),
        pack({case: "transaction", value: {outcome: 1, answer: Buffer.alloc(300, 7)}})];
    for (const body of usual) {
        const plain = (value: unknown) => JSON.parse(JSON.stringify(value, (_, one: unknown) => typeof one === "bigint" ? `${one}n` : one)) as unknown;
        assert.deepEqual(plain(decodeAnswer(body)), plain(fromBinary(ResponseSchema, body)));
        for (let length = 0; length < body.length; length++)
            assert.equal(decodeAnswer(body.subarray(0, length)), undefined);
    }
    for (const body of [pack({case: "dictGet", value: {}}, Status.NOT_FOUND), pack({case: "transaction", value: {outcome: 3, reason: 2, refusal: 1}}),
        pack({case: "dictGet", value: {entry: {value: {value: {case: "integer", value: 5n}}}}}), pack({case: "write", value: {}})])
        assert.equal(decodeAnswer(body), undefined);
});
