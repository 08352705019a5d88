// SPDX-License-Identifier: Apache-2.0
// Tests process lifetime: pending calls keep a program alive, and nothing else does.
import assert from "node:assert/strict";
import {execFile} from "node:child_process";
import {readFileSync} from "node:fs";
import {basename, join, resolve} from "node:path";
import {test} from "node:test";
import {promisify} from "node:util";
import {PATIENCE, SOURCE, TestGrid} from "./lib.js";

/** Runs a program with an open grid in the variable `grid`, and returns its output. */
async function run(servers: TestGrid, program: string): Promise<string> {
    const options = JSON.stringify({config: servers.config, timeoutMs: PATIENCE, connectTimeoutMs: PATIENCE});
    const prelude = `const {Grid} = require("mcomp"); Grid.open(${options}).then(async (grid) => {`;
    const {stdout} = await promisify(execFile)(process.execPath, ["--eval", `${prelude}${program}});`], {
        cwd: resolve(__dirname, "..", ".."),
        timeout: PATIENCE,
    });
    return stdout.trim();
}

const CALLS = [
    "read(0, 8, o)",
    "write(0, Buffer.alloc(8), o)",
    "fetchAdd(0, 1, o)",
    "transaction().add(0, 1).add(1 << 20, 1).commit(o)",
    "nodeStatus(0, o)",
    "multi([{address: 0, length: 1}], o)",
    "createReadStream(0, 8, o).toArray()",
];

/** Code that sends SIGSTOP to node 0's server, and waits until all its threads have stopped, which can take a while on
 *  a busy machine. */
const STOP = `const {processId} = await grid.nodeStatus(0); await grid.fetchAdd(0, 0); process.kill(Number(processId), "SIGSTOP");
    const {readdirSync, readFileSync} = require("node:fs"), tasks = "/proc/" + processId + "/task/";
    while (!readdirSync(tasks).every((task) => /\\) [Tt] /.test(readFileSync(tasks + task + "/stat", "latin1")))) continue;`;

test("calls to an unresponsive node time out, and the program continues", () =>
    TestGrid.with({nodes: 2}, async (servers) => {
        for (const connected of [false, true]) {
            if (!connected) await servers.do("signal", 0, "SIGSTOP");
            const all = CALLS.map(
                (call) =>
                    `for (let i = 1; i < 8; i++) { const o = {timeoutMs: 7 * i}; await grid.${call}.then(() => n += 100, () => n++); }`,
            );
            const stop = connected ? STOP : "";
            const output = await run(
                servers,
                `${stop} let n = 0; ${all.join(" ")} await grid.close(); console.log(n);`,
            );
            await servers.do("signal", 0, "SIGCONT");
            assert.equal(output, String(7 * CALLS.length));
        }
    }));

test("a program exits without closing its grid", () =>
    TestGrid.with({nodes: 2}, async (servers) => {
        const use = `await grid.write(0, Buffer.from("x")); await grid.watch(0, 8).next(); await grid.transaction().add(8, 1).add(1 << 20, 1).commit();`;
        assert.equal(
            await run(servers, `${use} grid.createReadStream(0, 8); grid.createWriteStream(0); console.log("done");`),
            "done",
        );
        // the exited program's transaction has been applied
        assert.equal(await run(servers, `await grid.fetchAdd(8, 0).then(console.log);`), "1n");
    }));

test("operators see which program is connected", () =>
    TestGrid.with({nodes: 1}, async (servers) => {
        const {version} = JSON.parse(readFileSync(join(SOURCE, "clients", "node", "package.json"), "utf8")) as {
            version: string;
        };
        for (const name of [undefined, "fill"]) {
            const grid = await servers.open({clientName: name});
            await grid.write(0, Buffer.from("x"));
            const clients = JSON.parse(await servers.do("mcomp", "--json", "clients")) as {
                program: string;
                library: string;
                process_id: number;
            }[];
            await grid.close();
            const found = clients.find((client) => client.process_id === process.pid);
            assert.deepEqual(
                [found?.program, found?.library],
                [name ?? basename(process.argv[1]!), `mcomp-node/${version}`],
            );
        }
    }));
