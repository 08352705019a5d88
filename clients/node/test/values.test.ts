// SPDX-License-Identifier: Apache-2.0
// Tests JavaScript-specific types as stored values. The cases that all languages share are in test/clients/scenarios.
import assert from "node:assert/strict";
import {describe, test} from "node:test";
import {runInNewContext} from "node:vm";
import {parseValue} from "../src/structures/json_value.js";
import {decode, encode} from "../src/structures/values.js";

function roundTrip(value: unknown, strict = true): unknown {
    return decode({$typeName: "mcomp.v1.Value", value: encode(value, strict)});
}

function assertConverted(value: unknown): void {
    assert.deepEqual(
        [encode(value, false).case, encode(value, false).value],
        ["json", Buffer.from(JSON.stringify(value))],
    );
}

describe("values", () => {
    test("that JSON cannot represent are refused, or on request converted as by JSON.stringify()", () => {
        class Hidden {
            readonly #secret = 1;

            get secret(): number {
                return this.#secret;
            }
        }
        for (const value of [
            new Map([[1, 2]]),
            new Set([1]),
            new Date(NaN),
            /x/,
            new Error("x"),
            Promise.resolve(),
            new Float64Array(1),
            new ArrayBuffer(1),
            new Hidden(),
            runInNewContext("new Map()"),
            () => 1,
            Symbol("x"),
        ]) {
            for (const outer of [value, [value], {a: {b: value}}]) assert.throws(() => encode(outer, true), TypeError);
            assertConverted({a: value, b: [value]});
        }
        const cycle: unknown[] = [];
        cycle.push(cycle, cycle);
        for (const value of [[undefined], new Array(1), {a: Buffer.from("x")}, [new Uint8Array(1)], cycle])
            assert.throws(() => encode(value, true), TypeError);
        for (const value of [cycle, undefined, new Float64Array(1)])
            assert.throws(() => encode(value, false), TypeError);
        assertConverted([NaN, -Infinity, undefined, Buffer.from("x"), Object(1), Object("a"), {"\ud800": "\udc00"}]);
        assertConverted(JSON.parse("[".repeat(600) + "]".repeat(600)));
        assert.equal(roundTrip("a\ud83d", false), "a\ufffd");
        assert.throws(() => encode({a: new Map()}, true), /Map.*Object\.fromEntries/);
    });

    test("may have the NaN and Infinity that Python writes", () => {
        assert.deepEqual(parseValue('{"NaN": [NaN, -Infinity, 9007199254740993]}'), {
            NaN: [NaN, -Infinity, 2n ** 53n + 1n],
        });
        for (const text of ["{NaN: 1}", "[1NaN]", "-NaN"]) assert.throws(() => parseValue(text), SyntaxError);
    });

    test("keep large integers exact wherever JSON allows them", () => {
        for (const number of [2n ** 53n, -(2n ** 53n), 10n ** 16n, 10n ** 400n]) {
            for (const text of ["N", " N", "[N]", "[0,N]", '{"a":N}', '{"a":1,"a":\nN}', "[NaN,\tN]"]) {
                const parsed = parseValue(text.replace(/\bN\b/, String(number)));
                assert.equal(typeof parsed === "object" ? Object.values(parsed!).at(-1) : parsed, number, text);
            }
        }
        assert.deepEqual(parseValue("[9007199254740991, 9007199254740992.0, 10000000000000000e0]"), [
            2 ** 53 - 1,
            2 ** 53,
            1e16,
        ]);
    });

    test("store a Date as its ISO string", () => {
        const text = "1970-01-01T00:00:01.500Z";
        for (const date of [new Date(1500), runInNewContext("new Date(1500)")])
            assert.deepEqual(
                [date, [date], {at: date}].map((value) => roundTrip(value)),
                [text, [text], {at: text}],
            );
        assert.throws(() => encode({at: new Date("soon")}, true), /invalid date/);
    });

    test("are refused as soon as they are too long", () => {
        let doubled: unknown = 0;
        for (let i = 0; i < 100; i++) doubled = i % 2 ? [doubled, doubled] : {a: doubled, b: doubled};
        assert.throws(() => encode(doubled), {status: "INVALID_ARGUMENT", message: /16 MiB/});
    });

    test("follow JSON.stringify() for classes, toJSON() and undefined properties", () => {
        class Point {
            constructor(
                readonly x: number,
                readonly label?: string,
            ) {}
        }
        for (const value of [
            new Point(1),
            {url: new URL("mcomp://a/b")},
            runInNewContext("({a: [1], b: {}})"),
            Object.create(null),
            ['"\\\n\0\u{1f600}'],
            JSON.parse('{"__proto__": 1}'),
        ])
            assert.deepEqual(roundTrip(value), JSON.parse(JSON.stringify(value)));
    });

    test("keep bigints apart from numbers, and from digits in strings", () => {
        const value = {
            "12345678901234567890": [
                'a\\" 12345678901234567890',
                2n ** 53n,
                -(2n ** 70n),
                2 ** 53 - 1,
                2 ** 60,
                0.1234567890123456,
                -0,
            ],
            long: "\\".repeat(400000),
        };
        assert.deepEqual(roundTrip(value), value);
    });
});
