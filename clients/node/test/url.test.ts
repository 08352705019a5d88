// SPDX-License-Identifier: Apache-2.0
// Tests opening a grid with a connection string.
import assert from "node:assert/strict";
import {test} from "node:test";
import {Grid, loadConfig} from "../src/index.js";
import {failure, PATIENCE, TestGrid} from "./lib.js";

const TIMES = `timeout=${PATIENCE}ms&connect_timeout=${PATIENCE}ms`;

async function write(open: Promise<Grid>, text: string): Promise<void> {
    const grid = await open;
    await grid.write((1 << 20) - 2, Buffer.from(text)).finally(() => grid.close());
}

test("a connection string opens a grid, as an argument or from the environment", () =>
    TestGrid.withClient({nodes: 2, tls: false}, async (grid, servers) => {
        const {nodes, grid: name} = await loadConfig(servers.config),
            url = `mcomp://127.0.0.1:${nodes[1]!.port}/${name}?${TIMES}`;
        const check = async (text: string) =>
            assert.equal((await grid.read((1 << 20) - 2, text.length)).toString(), text);
        await write(Grid.open(url), "one");
        await check("one");
        await write(Grid.open({config: url, clientName: "url"}), "two");
        await check("two");
        await write(Grid.connect(url), "three");
        await check("three");
        process.env["MCOMP_URL"] = url;
        process.env["MCOMP_CONFIG"] = "/nowhere/mcomp.cfg";
        try {
            await write(Grid.open(), "four");
            await check("four");
            process.env["MCOMP_URL"] = "mcomp://ana:secret@127.0.0.1:1";
            const {status, message} = await failure(Grid.open());
            assert.equal(status, "INVALID_ARGUMENT");
            assert.match(message, /^MCOMP_URL: it has a user or a password/);
            assert.doesNotMatch(message, /secret/);
        } finally {
            delete process.env["MCOMP_URL"];
            delete process.env["MCOMP_CONFIG"];
        }
        const other = await failure(Grid.open(url.replace(name, "other")));
        assert.equal(other.status, "FAILED_PRECONDITION");
        assert.ok(other.message.includes(`names grid "other", and the nodes belong to grid "${name}"`), other.message);
    }));

test("a connection string can name the certificate files", () =>
    TestGrid.with({nodes: 1, tls: true}, async (servers) => {
        const {MCOMP_CA: ca, MCOMP_CERT: cert, MCOMP_KEY: key} = process.env,
            {nodes, grid} = await loadConfig(servers.config);
        for (const name of ["MCOMP_CA", "MCOMP_CERT", "MCOMP_KEY"]) delete process.env[name];
        for (const path of ["", `/${grid}`])
            await write(
                Grid.open(`mcomp://127.0.0.1:${nodes[0]!.port}${path}?${TIMES}&ca=${ca}&cert=${cert}&key=${key}`),
                "x",
            );
        assert.equal(
            (await failure(Grid.open(`mcomp://127.0.0.1:${nodes[0]!.port}?${TIMES}`))).status,
            "UNAUTHENTICATED",
        );
    }));
