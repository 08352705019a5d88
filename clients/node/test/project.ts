// SPDX-License-Identifier: Apache-2.0
// A user's project outside the source tree, into which tests install the package.
import {execFileSync} from "node:child_process";
import {mkdtempSync, readFileSync, rmSync, writeFileSync} from "node:fs";
import {tmpdir} from "node:os";
import {join, resolve} from "node:path";

/** The directory of the built package. */
export const HERE = resolve(__dirname, "..", "..");
/** The package's tarball in a project, after pack(). */
export const PACKED = `./mcomp-${(JSON.parse(readFileSync(join(HERE, "package.json"), "utf8")) as {version: string}).version}.tgz`;
export const NPM = ["--no-audit", "--no-fund", "--loglevel=error", "--prefer-offline"];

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
        for (const [name, text] of Object.entries(files))
            writeFileSync(join(this.folder, name), text);
    }

    remove(): void {
        rmSync(this.folder, {recursive: true, force: true});
    }

    /** Puts the package's tarball into the project. */
    pack(): void {
        execFileSync("npm", ["pack", "--ignore-scripts", "--pack-destination", this.folder], {cwd: HERE, stdio: "ignore"});
    }
}
