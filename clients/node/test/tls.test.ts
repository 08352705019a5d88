// SPDX-License-Identifier: Apache-2.0
// Tests that the client detects and explains certificate problems. The cases are in test/compat/vectors/untrusted.py.
import assert from "node:assert/strict";
import {readFileSync, writeFileSync} from "node:fs";
import {join} from "node:path";
import {test} from "node:test";
import {Grid} from "../src/index.js";
import {failure, PATIENCE, Program, TestGrid} from "./lib.js";

interface Case {
    name: string;
    config: string;
    environment: Record<string, string>;
    contains: string[];
}

test("connecting to a secured grid by address requires a client certificate", async () => {
    delete process.env["MCOMP_CERT"];
    assert.match(
        (await failure(Grid.connect("127.0.0.1:1", {ca: "one"}))).message,
        /which is yours\? Pass cert and key.* cert= and key=/,
    );
});

test("each trust failure is explained, with a remedy", async () => {
    const host = new Program("test/compat/vectors/untrusted.py");
    for (const {name, config, environment, contains} of (await host.hear()) as Case[]) {
        Object.assign(process.env, environment);
        const error = await failure(
            (async () => {
                const grid = await Grid.open({config, timeoutMs: PATIENCE, connectTimeoutMs: PATIENCE});
                try {
                    await grid.read(0, 1);
                } finally {
                    await grid.close();
                }
            })(),
        );
        assert.equal(error.status, "UNAUTHENTICATED", `${name}: ${error.message}`);
        for (const word of contains)
            assert.ok(
                error.message.toLowerCase().includes(word.toLowerCase()),
                `${name}: "${error.message}" has no "${word}"`,
            );
    }
    await host.end();
});

test("certificates and keys may have a byte order mark and CRLF line endings", () =>
    TestGrid.with({nodes: 1, tls: true}, async (servers) => {
        const texts = ["MCOMP_CA", "MCOMP_CERT", "MCOMP_KEY"].map((name) => {
            const text = `\uFEFF${readFileSync(process.env[name]!, "latin1").replaceAll("\n", "\r\n")}`;
            writeFileSync((process.env[name] = join(servers.directory, name)), text);
            return text;
        });
        const [ca, cert, key] = texts as [string, string, string];
        for (const given of [{}, {ca, cert, key}]) {
            // certificates come from files first, then from options
            const grid = await servers.open(given);
            assert.deepEqual([...(await grid.read(0, 1))], [0]);
            await grid.close();
        }
    }));
