// SPDX-License-Identifier: Apache-2.0
// A user's project outside the source tree, into which tests install the package.
import assert from "node:assert/strict";
import {execFileSync} from "node:child_process";
import {mkdtempSync, readFileSync, rmSync, writeFileSync} from "node:fs";
import {tmpdir} from "node:os";
import {join, resolve} from "node:path";
import {PATIENCE, TestGrid} from "./lib.js";

/** The directory of the built package. */
export const HERE = resolve(__dirname, "..", "..");
/** The package's tarball in a project, after pack(). */
export const PACKED = `./mcomp-${(JSON.parse(readFileSync(join(HERE, "package.json"), "utf8")) as {version: string}).version}.tgz`;
export const NPM = ["--no-audit", "--no-fund", "--loglevel=error", "--prefer-offline"];

// The program exits while it holds a job, which only the lease thread can then release.
const PROGRAM = `async function main() {
    const grid = await Grid.open({timeoutMs: ${PATIENCE}, connectTimeoutMs: ${PATIENCE}});
    const word = 6n << 20n, text = word + 8n, otherNode = 14n << 20n;
    await grid.write(text, Buffer.from("hello"));
    await grid.fetchAdd(word, 1n);
    const transaction = grid.transaction().compare(text, Buffer.from("hello")).add(word, 1n).add(otherNode, 1n);
    const {committed} = await transaction.commit();
    const error = await grid.read(grid.size, 1).catch((error) => error);
    const data = await grid.read(text, 5);
    const job = await grid.jobs("mails", {leaseMs: 86400000}).take();
    console.log(data.toString(), committed, typeof SnapshotFile.open, error instanceof McompError, job.attempts);
    process.exit();
}
main();
`;
const NAMES = "{Grid, McompError, SnapshotFile}";
/** The files of a project that loads the package in both ways. */
export const PROGRAMS = {
    "package.json": "{}",
    "module.mjs": `import ${NAMES} from "mcomp";\n${PROGRAM}`,
    "common.cjs": `const ${NAMES} = require("mcomp");\n${PROGRAM}`,
};

/** Returns the JavaScript programs in a Markdown page. */
export function examples(path: string): string[] {
    return [...readFileSync(path, "utf8").matchAll(/```js\n(.*?)```/gs)].map(([, program]) => program!);
}

export class Project {
    readonly folder = mkdtempSync(join(tmpdir(), "mcomp-user-"));

    run(command: string, ...args: string[]): string {
        return execFileSync(command, args, {cwd: this.folder, encoding: "utf8"});
    }

    write(files: Record<string, string>): void {
        for (const [name, text] of Object.entries(files)) writeFileSync(join(this.folder, name), text);
    }

    /** Runs programs from PROGRAMS, or bundles of them, on a grid. */
    async check(...names: string[]): Promise<void> {
        await TestGrid.withClient({nodes: 2, segment_size: "8MiB"}, async (grid, {config}) => {
            const mails = grid.jobs("mails", {size: 1 << 20});
            const env = {...process.env, MCOMP_CONFIG: config};
            await mails.put("x");
            for (const name of names) {
                const output = execFileSync(process.execPath, [name], {cwd: this.folder, encoding: "utf8", env});
                assert.equal(output, "hello true function true 1\n", name);
                assert.equal((await mails.counts()).waiting, 1, name);
            }
        });
    }

    remove(): void {
        rmSync(this.folder, {recursive: true, force: true});
    }

    /** Puts the package's tarball into the project. */
    pack(): void {
        execFileSync("npm", ["pack", "--ignore-scripts", "--pack-destination", this.folder], {
            cwd: HERE,
            stdio: "ignore",
        });
    }
}
