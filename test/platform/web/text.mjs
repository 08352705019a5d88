// SPDX-License-Identifier: Apache-2.0
/** Names, keys and numbers as people read them. */
import assert from "node:assert/strict";
import {test} from "node:test";
import {sumTraffic} from "../../../src/cli/web/page/clients.js";
import {bytes, count, formatNanoseconds, formatSeconds, escapeText, baseName} from "../../../src/cli/web/page/text.js";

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
    const connection = (program, written_bytes, read_bytes = 0) => ({
        program,
        rate: {written_bytes, read_bytes, reads: 0, writes: 1, others: 2},
    });
    const connections = [
        connection("ticker", 60),
        connection("reader", 0, 900),
        ...Array(8).fill(connection("importer", 20)),
    ];
    const order = (by) => sumTraffic(connections, (one) => one.program, by).map((sum) => `${sum.name} ${sum[by]}`);
    assert.deepEqual(order("written"), ["importer 160", "ticker 60", "reader 0"]);
    assert.equal(order("operations")[0], "importer 24");
    assert.equal(order("read")[0], "reader 900");
    assert.equal(order("traffic")[0], "reader 900");
});

test("counts never have an exponent", () => {
    assert.deepEqual([99.7, 9.97, 999499, 999999, 5e9].map(count), ["100", "10", "999 k", "1.00 M", "5,000 M"]);
    assert.equal(formatNanoseconds(999.7e6), "1,000 ms");
});
