// SPDX-License-Identifier: Apache-2.0
// The package as its users install, load, check and bundle it, in a folder of theirs.
import assert from "node:assert/strict";
import {execFileSync} from "node:child_process";
import {cpSync, mkdirSync, readFileSync, rmSync} from "node:fs";
import {join} from "node:path";
import {after, before, describe, test} from "node:test";
import {SOURCE, TestGrid} from "./lib.js";
import {examples, HERE, NPM, PACKED, PROGRAMS, Project} from "./project.js";
import {repeatIfLate} from "./stalls.js";

const TOOLS = ["rollup@5.2.1", "@rollup/plugin-node-resolve@16.1.0"];
const ROLLUP = `import resolve from "@rollup/plugin-node-resolve";
const output = [{format: "esm", file: "rollup.mjs"}, {format: "cjs", file: "rollup.cjs"}];
export default {input: "module.mjs", plugins: [resolve()], output};
`;

describe("the package for npm", () => {
    const user = new Project();

    before(() => {
        user.pack();
        user.write(PROGRAMS);
        user.run("npm", "install", ...NPM, PACKED, ...TOOLS);
    });
    after(() => user.remove());

    test("is loaded by import and by require()", () => user.check("module.mjs", "common.cjs"));

    test("runs the examples of the README as they stand", () => TestGrid.with({nodes: 3, snapd: true, segment_size: "4MiB"}, async ({config}) => {
        mkdirSync(join(user.folder, "snapshots"));
        cpSync(join(SOURCE, "test", "compat", "golden", "snapshot-v1.mcsnap"), join(user.folder, "snapshots", "demo-00000100-20260203T101112Z.mcsnap"));
        const all = examples(join(HERE, "README.md")).filter((program) => !program.includes("startGrid")); // test/docs runs that one
        assert.equal(all.length, 12);
        for (const program of all) {
            user.write({"example.mjs": program});
            const env = {...process.env, MCOMP_CONFIG: config};
            const run = () => execFileSync(process.execPath, ["example.mjs"], {cwd: user.folder, encoding: "utf8", env});
            const said = program.includes("takeSnapshot") ? await repeatIfLate(run) : run();
            assert.match(said, /hello|\[ 100n, 0n \]|notDone|demo|before|connected|worker 7|cart|mail to ana/);
        }
    }));

    test("has types for each way to resolve modules", () => {
        const use = "const grid: Grid = await Grid.open(); const bytes: Buffer = await grid.read(0n, 5); export default bytes;\n";
        user.write({
            "one.mts": `import {Grid} from "mcomp";\n${use}`,
            "two.cts": `import {Grid} from "mcomp";\nimport mcomp = require("mcomp");\nexport const open: Promise<Grid> = mcomp.Grid.open();\n`,
        });
        const common = ["--noEmit", "--strict", "--target", "ES2022", "--lib", "ES2022",
            "--typeRoots", join(HERE, "node_modules", "@types")];
        const tsc = join(HERE, "node_modules", ".bin", "tsc");
        user.run(tsc, ...common, "--skipDefaultLibCheck", "--module", "node16", "--moduleResolution", "node16", "one.mts", "two.cts");
        const files = user.run(tsc, "--listFilesOnly", "--noLib", "--module", "es2022", "--moduleResolution", "bundler", "one.mts");
        assert.match(files, /mcomp\/dist\/src\/index\.d\.ts$/m); // the declarations that were just checked
    });

    test("runs when it is bundled, as an ES module and as CommonJS", async () => {
        const esbuild = join(HERE, "node_modules", ".bin", "esbuild"), bundles = ["rollup.mjs", "rollup.cjs"];
        user.write({"rollup.config.mjs": ROLLUP});
        user.run(join(user.folder, "node_modules", ".bin", "rollup"), "--silent", "--config");
        for (const [format, ending] of [["esm", "mjs"], ["cjs", "cjs"]]) {
            const options = ["--bundle", "--minify", "--platform=node", `--format=${format}`, "--log-level=error"];
            user.run(esbuild, "module.mjs", "common.cjs", ...options, "--outdir=esbuild", `--out-extension:.js=.${ending}`);
            bundles.push(`esbuild/module.${ending}`, `esbuild/common.${ending}`);
        }
        rmSync(join(user.folder, "node_modules"), {recursive: true}); // all is in the bundles
        await user.check(...bundles);
    });

    test("has the licence", () => {
        assert.equal(readFileSync(join(HERE, "LICENSE"), "utf8"), readFileSync(join(SOURCE, "LICENSE"), "utf8"));
    });
});

test("both manifests say the same", () => {
    const read = (path: string) => JSON.parse(readFileSync(path, "utf8")) as Record<string, unknown>;
    const whole = read(join(SOURCE, "package.json")), own = read(join(HERE, "package.json"));
    for (const key of ["name", "version", "description", "keywords", "license", "homepage", "engines", "dependencies", "peerDependencies",
        "peerDependenciesMeta"])
        assert.deepEqual(whole[key], own[key], key);
    for (const key of ["exports", "typesVersions"])
        assert.deepEqual(JSON.parse(JSON.stringify(whole[key]).replaceAll("./clients/node/", "./")), own[key], key);
    assert.deepEqual(whole["files"], ["README.md", ...own["files"] as string[]].map((path) => `clients/node/${path}`));
});
