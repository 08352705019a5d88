// SPDX-License-Identifier: Apache-2.0
// Tests how errors are serialized, cloned and printed.
import assert from "node:assert/strict";
import {test} from "node:test";
import {inspect} from "node:util";
import {McompError, type StatusName} from "../src/index.js";

const LENGTH = 2n ** 60n + 1n; // not exactly representable as a JavaScript number

function createError(cause?: unknown, status: StatusName = "UNAVAILABLE"): McompError {
    return new McompError({
        status,
        text: "node 1 (host:1): gone",
        node: 1,
        cause,
        ranges: [{address: 8n, length: LENGTH, outcome: "unknown"}],
    });
}

const EXPECTED = {
    name: "McompError",
    message: "node 1 (host:1): gone",
    status: "UNAVAILABLE",
    node: 1,
    isOutcomeUnknown: true,
    ranges: [{address: "8", length: String(LENGTH), outcome: "unknown"}],
};

test("JSON includes all fields of an error, even a nested one", () => {
    const error = createError();
    const {stack, ...rest} = JSON.parse(JSON.stringify(error)) as {stack: string};
    assert.deepEqual(rest, EXPECTED);
    assert.match(stack, /errors\.test/);
    assert.equal(
        (JSON.parse(JSON.stringify({level: "error", list: [{error}]})) as {list: [{error: {status: string}}]}).list[0]
            .error.status,
        "UNAVAILABLE",
    );
    // Loggers often copy errors with a spread.
    assert.deepEqual(JSON.parse(JSON.stringify({...error})), {
        name: EXPECTED.name,
        status: EXPECTED.status,
        node: 1,
        ranges: EXPECTED.ranges,
    });
    assert.deepEqual(JSON.parse(JSON.stringify(error.ranges)), EXPECTED.ranges);
});

test("any cause can be serialized", () => {
    const cyclic: {self?: unknown; big: bigint} = {big: LENGTH};
    cyclic.self = cyclic;
    const serializedCause = (cause: unknown) =>
        (JSON.parse(JSON.stringify(createError(cause))) as {cause: unknown}).cause;
    assert.deepEqual(serializedCause(cyclic), {big: String(LENGTH), self: "[circular]"});
    assert.match(String(serializedCause(() => 5)), /5/);
    assert.match(
        String(
            serializedCause({
                get trap() {
                    throw new Error("no");
                },
            }),
        ),
        /no/,
    );
    assert.equal(
        (serializedCause(new Error("outer", {cause: createError()})) as {cause: {message: string}}).cause.message,
        EXPECTED.message,
    );
    assert.equal(
        (serializedCause(Object.assign(new Error("system"), {code: "ECONNRESET"})) as {code: string}).code,
        "ECONNRESET",
    );
});

test("errors can be cloned for other threads", () => {
    const error = createError(new Error("beneath"));
    assert.equal(structuredClone(error).message, error.message);
    assert.deepEqual(structuredClone(error.ranges), [{address: 8n, length: LENGTH, outcome: "unknown"}]);
    assert.deepEqual(structuredClone(createError(() => 5).toJSON())["ranges"], EXPECTED.ranges);
});

test("inspect() prints an error's properties, but not toJSON", () => {
    const text = inspect(createError(new Error("beneath")), {depth: 5});
    for (const part of [EXPECTED.message, "status: 'UNAVAILABLE'", `length: ${LENGTH}n`, "beneath"])
        assert.ok(text.includes(part), text);
    assert.ok(!text.includes("toJSON"), text);
    assert.equal(createError(undefined, "CANCELLED").name, "AbortError");
});
