// SPDX-License-Identifier: Apache-2.0
// The package as its users install, load, check and bundle it, in a folder of theirs.
import assert from "node:assert/strict";
import {execFileSync} from "node:child_process";
import {cpSync, mkdirSync, readFileSync, rmSync} from "node:fs";
import {join} from "node:path";
import {after, before, describe, test} from "node:test";
import {LATE, SOURCE, TestGrid} from "./lib.js";
import {examples, HERE, NPM, PACKED, Project} from "./project.js";

const TOOLS = ["esbuild@0.25.5", "rollup@4.44.0", "@rollup/plugin-node-resolve@16.0.1"];
const PROGRAM = `async function main() {
    const grid = await Grid.open();
    await grid.write(4096n, Buffer.from("hello"));
    await grid.fetchAdd(0n, 1n);
    const {committed} = await grid.transaction().compare(4096n, Buffer.from("hello")).add(0n, 1n).add(1n << 20n, 1n).commit();
    console.log((await grid.read(4096n, 5)).toString(), committed, typeof SnapshotFile.open,
        (await grid.read(grid.size, 1).catch((error) => error)) instanceof McompError);
    await grid.close();
}
main();
`;
const NAMES = "{Grid, McompError, SnapshotFile}";
const IMPORT = `import ${NAMES} from "mcomp";\n${PROGRAM}`, REQUIRE = `const ${NAMES} = require("mcomp");\n${PROGRAM}`;

class CheckedProject extends Project {
    /** What a file does with a grid of real servers. */
    async check(...names: string[]): Promise<void> {
        await TestGrid.with({nodes: 2}, async ({config}) => {
            for (const name of names) {
                const said = execFileSync(process.execPath, [name], {cwd: this.folder, encoding: "utf8", env: {...process.env, MCOMP_CONFIG: config}});
                assert.equal(said, "hello true function true\n", name);
            }
        });
    }
}

describe("the package for npm", () => {
    const user = new CheckedProject();

    before(() => {
        user.pack();
        user.write({"package.json": "{}", "module.mjs": IMPORT, "common.cjs": REQUIRE});
        user.run("npm", "install", ...NPM, PACKED, ...TOOLS);
    });
    after(() => user.remove());

    test("is loaded by import and by require()", () => user.check("module.mjs", "common.cjs"));

    test("runs the examples of the README as they stand", () => TestGrid.with({nodes: 3, snapd: true, segment_size: "4MiB"}, async ({config}) => {
        mkdirSync(join(user.folder, "snapshots"));
        cpSync(join(SOURCE, "test", "compat", "golden", "snapshot-v1.mcsnap"), join(user.folder, "snapshots", "demo-00000100-20260203T101112Z.mcsnap"));
        const all = examples(join(HERE, "README.md"));
        assert.equal(all.length, 12);
        for (const program of all) {
            user.write({"example.mjs": program});
            let said: string | undefined;
            while (said === undefined) {
                try {
                    said = execFileSync(process.execPath, ["example.mjs"], {cwd: user.folder, encoding: "utf8", env: {...process.env, MCOMP_CONFIG: config}});
                } catch (error) {
                    if (!LATE.test((error as Error).message))
                        throw error;
                }
            }
            assert.match(said, /hello|\[ 100n, 0n \]|notDone|demo|before|connected|worker 7|cart|mail to ana/);
        }
    }));

    test("runs when it is bundled, as an ES module and as CommonJS", async () => {
        const bin = join(user.folder, "node_modules", ".bin"), bundles: string[] = [];
        for (const source of ["module.mjs", "common.cjs"]) {
            for (const [format, ending] of [["esm", "mjs"], ["cjs", "cjs"]] as const) {
                const by = (tool: string) => bundles[bundles.push(`${tool}-of-${source.slice(0, 6)}.${ending}`) - 1]!;
                const options = ["--bundle", "--minify", "--platform=node", `--format=${format}`, "--log-level=error"];
                user.run(join(bin, "esbuild"), source, ...options, `--outfile=${by("esbuild")}`);
                if (source === "module.mjs")
                    user.run(join(bin, "rollup"), source, "--silent", "-p", "node-resolve", "-f", format, "-o", by("rollup"));
            }
        }
        rmSync(join(user.folder, "node_modules"), {recursive: true}); // all is in the bundles
        await user.check(...bundles);
    });

    test("has types for each way to resolve modules", () => {
        user.run("npm", "install", ...NPM, PACKED);
        const use = "const grid: Grid = await Grid.open(); const bytes: Buffer = await grid.read(0n, 5); export default bytes;\n";
        user.write({
            "one.mts": `import {Grid} from "mcomp";\n${use}`,
            "two.cts": `import {Grid} from "mcomp";\nimport mcomp = require("mcomp");\nexport const open: Promise<Grid> = mcomp.Grid.open();\n`,
        });
        const common = ["--noEmit", "--strict", "--target", "ES2022", "--typeRoots", join(HERE, "node_modules", "@types"), "--types", "node"];
        const tsc = join(HERE, "node_modules", ".bin", "tsc");
        user.run(tsc, ...common, "--module", "node16", "--moduleResolution", "node16", "one.mts", "two.cts");
        user.run(tsc, ...common, "--module", "es2022", "--moduleResolution", "bundler", "one.mts");
    });

    test("has the licence", () => {
        assert.equal(readFileSync(join(HERE, "LICENSE"), "utf8"), readFileSync(join(SOURCE, "LICENSE"), "utf8"));
    });
});

test("the package is installed from a git repository, too", async () => {
    const user = new CheckedProject(), repository = join(user.folder, "repository"), git = (...args: string[]) => user.run("git", "-C", repository, ...args);
    try {
        mkdirSync(join(repository, "clients"), {recursive: true});
        for (const name of ["proto", "LICENSE", "package.json"])
            cpSync(join(SOURCE, name), join(repository, name), {recursive: true});
        cpSync(HERE, join(repository, "clients", "node"), {recursive: true, filter: (path) => !/(node_modules|dist|gen)$/.test(path)});
        git("init", "-q");
        git("add", "-A");
        git("-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false", "commit", "-q", "-m", "all");
        user.write({"package.json": "{}", "module.mjs": IMPORT, "common.cjs": REQUIRE});
        user.run("npm", "install", ...NPM, `git+file://${repository}`);
        await user.check("module.mjs", "common.cjs");
    } finally {
        user.remove();
    }
});

test("both manifests say the same", () => {
    const read = (path: string) => JSON.parse(readFileSync(path, "utf8")) as Record<string, unknown>;
    const whole = read(join(SOURCE, "package.json")), own = read(join(HERE, "package.json"));
    for (const key of ["name", "version", "description", "keywords", "license", "homepage", "engines", "dependencies", "peerDependencies",
        "peerDependenciesMeta"])
        assert.deepEqual(whole[key], own[key], key);
    for (const key of ["exports", "typesVersions"])
        assert.deepEqual(JSON.parse(JSON.stringify(whole[key]).replaceAll("./clients/node/", "./")), own[key], key);
});
