// SPDX-License-Identifier: Apache-2.0
/** Names, keys and numbers as people read them. */
import assert from "node:assert/strict";
import {test} from "node:test";
import {sumTraffic} from "../../../src/cli/web/page/clients.js";
import {formatElement, parseFields} from "../../../src/cli/web/page/elements.js";
import {bytes, count, formatSeconds, escapeText, baseName} from "../../../src/cli/web/page/text.js";

test("what cannot be seen, or turns the text around, is escaped", () => {
    assert.equal(escapeText("ana\u202e\n\u0000\u200b"), "ana\\u202e\\u000a\\u0000\\u200b");
    assert.equal(escapeText("<b>größe</b>"), "<b>größe</b>");
    assert.equal(escapeText("x".repeat(300), 10), `${"x".repeat(10)}…`);
});

test("joiners stay in the words and emoji that need them", () => {
    const scotland = "\u{1f3f4}\u{e0067}\u{e0062}\u{e0073}\u{e0063}\u{e0074}\u{e007f}";
    for (const text of ["کتاب\u200cها", "क्\u200dष", "👩🏽\u200d🚀", "🏳\ufe0f\u200d🌈", scotland])
        assert.equal(escapeText(text), text);
    assert.equal(escapeText("ad\u200dmin \u200c"), "ad\\u200dmin \\u200c");
    assert.equal(escapeText("a🚀", 2), "a…");
});

test("regions of a dictionary on several nodes belong together", () => {
    assert.equal(baseName("dict-12/visitors"), "dict/visitors");
    for (const name of ["dict/visitors", "dict-x/visitors", "jobs/dict-1/x", "dict-1"])
        assert.equal(baseName(name), name);
});

test("numbers with units", () => {
    assert.deepEqual([0, 1023, 1024, 1536, 3 * 2 ** 40].map(bytes), ["0 B", "1023 B", "1 KiB", "1.50 KiB", "3 TiB"]);
    assert.deepEqual([7, 12345, 3.2e6].map(count), ["7", "12.3 k", "3.20 M"]);
    assert.deepEqual([0.5, 59, 3599, 7260].map(formatSeconds), ["under 1 s", "59 s", "59 min", "2 h 1 min"]);
});

test("traffic is summed over the connections of a program", () => {
    const connection = (program, written_bytes, read_bytes = 0) => ({program, rate: {written_bytes, read_bytes}});
    const connections = [
        connection("ticker", 60),
        connection("reader", 0, 900),
        ...Array(8).fill(connection("importer", 20)),
    ];
    const order = (by) => sumTraffic(connections, (one) => one.program, by).map((sum) => `${sum.name} ${sum[by]}`);
    assert.deepEqual(order("written"), ["importer 160", "ticker 60", "reader 0"]);
    assert.equal(order("read")[0], "reader 900");
});

test("elements of arrays are decoded", () => {
    for (const [type, hex, text] of [
        ["<f2", "00be", "-1.5"],
        ["<V2", "c03f", "1.5"],
        [">f8", "7ff8000000000000", "NaN"],
        ["<u8", "ffffffffffffffff", "18446744073709551615"],
        [">i2", "fffe", "-2"],
        [">c8", "3f800000c0000000", "1-2j"],
        ["<M8[D]", "0100000000000000", "1970-01-02"],
        ["|S3", "616200", "ab"],
        ["|V2", "00ff", "0x00ff"],
    ])
        assert.equal(formatElement(type, Uint8Array.from(Buffer.from(hex, "hex"))), text);
});

test("fields of records are flattened, unless they are damaged", () => {
    const text = `[("it's)", '|u1'), ('', '|V3'), ('at', [('x', '<f4', (2,))])]`;
    assert.deepEqual(parseFields(text, 12), [
        {name: "it's)", type: "|u1", offset: 0, count: 1},
        {name: "at.x", type: "<f4", offset: 4, count: 2},
    ]);
    assert.deepEqual(parseFields(`${text} # aligned`, 12), parseFields(text, 12));
    for (let end = 0; end < text.length; end++) assert.equal(parseFields(text.slice(0, end), 12), null);
});
