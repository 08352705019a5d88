// SPDX-License-Identifier: Apache-2.0
// Tests that the hand-written codecs for gets, puts and transactions match the generated code.
import {create, fromBinary, type MessageInitShape, toBinary} from "@bufbuild/protobuf";
import {BinaryWriter} from "@bufbuild/protobuf/wire";
import assert from "node:assert/strict";
import {test} from "node:test";
import {encodeRequest, type Op} from "../src/wire/frame.js";
import {
    DictPutSchema,
    ExecuteSchema,
    PrepareSchema,
    RequestSchema,
    ResponseSchema,
    Status,
} from "../src/gen/mcomp_pb.js";
import {encodeVote} from "../src/wire/items.js";
import {decodeDictResponse, encodeGet, encodeLongPuts} from "../src/wire/steps.js";

const part = {address: 1n << 40n, length: 1n << 20n, id: (1n << 63n) + 5n},
    id = {session: 4000000000, lane: 15, generation: 1n << 62n, sequence: 1n << 50n};

function check(op: Op, regionEpoch = 0n): void {
    for (const [number, timeoutMs] of [
        [1, 0],
        [2 ** 40, 0xffffffff],
    ] as const) {
        const expected = toBinary(
            RequestSchema,
            create(RequestSchema, {id: BigInt(number), timeoutMs, regionEpoch, op}),
        );
        assert.deepEqual(
            Buffer.from(encodeRequest(number, timeoutMs, op, regionEpoch)),
            Buffer.from(new BinaryWriter().bytes(expected).finish()),
        );
    }
}

/** Returns a seeded generator of integers below a limit. */
function random(seed: number): (limit: number) => number {
    let state = seed;
    return (limit) => {
        state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
        return Math.floor((state / 2 ** 32) * limit);
    };
}

test("gets and puts are encoded as by the generated code", () => {
    const get = create(RequestSchema, {op: {case: "dictGet", value: {part, key: Buffer.alloc(200, "k")}}}).op;
    assert(get.case === "dictGet" && encodeGet(1, 0, get.value));
    check(get);
    const values: MessageInitShape<typeof DictPutSchema>["value"][] = [
        {value: {case: "data", value: Buffer.alloc(4000, 1)}},
        {value: {case: "text", value: new Uint8Array()}},
        {value: {case: "json", value: Buffer.from("[]")}},
        {value: {case: "integer", value: -5n}},
    ];
    for (const value of values) {
        for (const only of [
            {case: undefined},
            {case: "ifAbsent", value: true},
            {case: "ifPresent", value: true},
            {case: "ifVersion", value: 5n},
        ] as const) {
            const put = create(DictPutSchema, {key: Buffer.from("key"), value, expireMs: 100000n, only});
            const execute = create(ExecuteSchema, {id, items: {steps: [{part, step: {case: "dictPut", value: put}}]}});
            assert(encodeVote(1, 0, "executeSteps", execute, 0n));
            check({case: "executeSteps", value: execute});
            check({case: "executeSteps", value: {...execute, waitMs: 5}});
            for (const kind of value === values[0] ? (["dictPut", "dictPutKeepExpiry"] as const) : []) {
                const {steps} = execute.items!;
                steps[0]!.step = {case: kind, value: put};
                if (kind !== "dictPut") {
                    const short = create(DictPutSchema, {key: put.key, value: values[2]!});
                    steps.unshift({...steps[0]!, step: {case: kind, value: short}});
                    steps.push(steps[1]!, steps[0]!);
                }
                const {head, data} = encodeLongPuts(1, 0, execute)!;
                assert.deepEqual(
                    Buffer.concat([head, ...(data as Uint8Array[])]),
                    Buffer.from(encodeRequest(1, 0, {case: "executeSteps", value: execute})),
                );
            }
        }
    }
});

test("two-phase commits are encoded as by the generated code", () => {
    const key = Buffer.from("key");
    for (const value of [0n, 1n, -1n, 1n << 40n, (1n << 63n) - 1n, -(1n << 63n)]) {
        const add = {key, delta: {case: "integer", value}, expireMs: value & 0xffffn} as const,
            ifVersion = BigInt.asUintN(64, value);
        const prepare = create(PrepareSchema, {
            id,
            participants: [
                {node: 0, id},
                {node: 200, id},
            ],
            items: {
                reads: [{address: 5n, length: 1n}],
                steps: [
                    {part, step: {case: "dictAdd", value: add}},
                    {part, step: {case: "dictAddIfPresent", value: add}},
                    {part, step: {case: "dictCheck", value: {key, ifVersion}}},
                    {part, step: {case: "dictRemove", value: {key, ifVersion, wantBefore: value > 0n}}},
                ],
            },
        });
        assert(encodeVote(1, 0, "prepareSteps", prepare, 0n));
        check({case: "prepareSteps", value: prepare}, ifVersion);
        check({case: "decide", value: {id, commit: value > 0n, wantAnswer: value === 1n}});
    }
});

test("job steps are encoded as by the generated code", () => {
    for (const step of [
        {case: "jobPut", value: {value: {value: {case: "text", value: Buffer.from("x")}}, delayMs: 500n}},
        {case: "jobTake", value: {leaseMs: 500}},
        {case: "jobDone", value: {number: 3n, token: 1n << 63n}},
    ] as const)
        check({case: "executeSteps", value: create(ExecuteSchema, {id, items: {steps: [{part, step}]}, waitMs: 5})});
});

test("locks are encoded and decoded as by the generated code", () => {
    for (let word = 0xfedcba9876543210n; word > 0n; word >>= 1n) {
        const fields = {address: word, owner: Buffer.alloc(16, 1), ticket: word, value: word - 1n, memory: word - 1n};
        check({case: "release", value: fields});
        check({
            case: "take",
            value: {...fields, shared: true, waitMs: 0xffffffff, leaseMs: 5, name: "ü", lock: "a", waitedUs: word},
        });
        const response = create(ResponseSchema, {
            id: 1n,
            status: Status.OK,
            result: {case: "take", value: {...fields, taken: true, leaseMs: 1000, holder: word}},
        });
        assert.deepEqual(decodeDictResponse(toBinary(ResponseSchema, response)), response);
    }
});

test("random transactions are encoded as by the generated code", () => {
    const randomBelow = random(1),
        many = <Item>(make: () => Item) => Array.from({length: randomBelow(4)}, make);
    // a random word of any bit length
    const word = () =>
        ((BigInt(randomBelow(2 ** 32)) << 32n) | BigInt(randomBelow(2 ** 32))) >> BigInt(randomBelow(65));
    // Several long items overflow the packer's buffer, which tests the fallback to the generated code.
    const data = () => Buffer.alloc(randomBelow(8) === 0 ? randomBelow(40000) : randomBelow(200), randomBelow(256));
    for (let i = 0; i < 2000; i++) {
        const items = {
            compares: many(() => ({address: word(), expected: data()})),
            reads: many(() => ({address: word(), length: word()})),
            writes: many(() => ({address: word(), data: data()})),
            adds: many(() => ({address: word(), delta: word()})),
        };
        const name = {session: randomBelow(2 ** 32), lane: randomBelow(16), generation: word(), sequence: word()};
        check(
            {case: "execute", value: {id: name, items, waitMs: randomBelow(2) * randomBelow(60000)}},
            randomBelow(2) ? word() : 0n,
        );
    }
    const supported = create(ExecuteSchema, {id, items: {adds: [{address: 1n << 63n, delta: (1n << 64n) - 1n}]}});
    assert(encodeVote(1, 0, "execute", supported, 5n));
});

test("transactions are encoded correctly at the limits of integers and of the buffer", () => {
    const max = (1n << 64n) - 1n,
        name = {session: 0xffffffff, lane: 15, generation: max, sequence: max};
    for (let bits = 0n; bits <= 64n; bits++) {
        for (const word of [(1n << bits) - 1n, (1n << bits) & max])
            check(
                {
                    case: "execute",
                    value: {
                        id: name,
                        items: {
                            adds: [{address: word, delta: word}],
                            writes: [{address: word, data: new Uint8Array()}],
                        },
                    },
                },
                word,
            );
    }
    for (let length = 65200; length <= 65540; length += 4)
        check(
            {
                case: "execute",
                value: {id: name, items: {writes: [{address: max, data: Buffer.alloc(length, 1)}]}, waitMs: 60000},
            },
            max,
        );
    check({case: "execute", value: {id: name, items: {}}});
});

test("responses are decoded as by the generated code", () => {
    const pack = (result: MessageInitShape<typeof ResponseSchema>["result"], status = Status.OK) =>
        Buffer.from(toBinary(ResponseSchema, create(ResponseSchema, {id: 7n, status, result})));
    const entry = {
        value: {value: {case: "text", value: Buffer.alloc(300, "x")}},
        version: 1n << 45n,
        leftMs: 5n,
    } as const;
    const supported = [
        pack({case: "transaction", value: {outcome: 3, reason: 1}}),
        pack({
            case: "transaction",
            value: {
                outcome: 2,
                steps: [0n, -1n, 300n, -(1n << 52n)].map((value) => ({sum: {value: {case: "integer", value}}})),
            },
        }),
        pack({case: "dictGet", value: {entry}}),
        pack({case: "dictGet", value: {}}),
        pack({case: "transaction", value: {outcome: 1, steps: [{found: true, version: 9n}]}}),
        pack({case: "transaction", value: {outcome: 1, answer: Buffer.alloc(300, 7)}}),
    ];
    for (const body of supported) {
        const plain = (value: unknown) =>
            JSON.parse(
                JSON.stringify(value, (_, item: unknown) => (typeof item === "bigint" ? `${item}n` : item)),
            ) as unknown;
        assert.deepEqual(plain(decodeDictResponse(body)), plain(fromBinary(ResponseSchema, body)));
        for (let length = 0; length < body.length; length++)
            assert.equal(decodeDictResponse(body.subarray(0, length)), undefined);
    }
    for (const body of [
        pack({case: "dictGet", value: {}}, Status.NOT_FOUND),
        pack({case: "transaction", value: {outcome: 3, reason: 2, refusal: 1}}),
        pack({case: "dictGet", value: {entry: {value: {value: {case: "real", value: 5}}}}}),
        pack({case: "write", value: {}}),
    ])
        assert.equal(decodeDictResponse(body), undefined);
});
