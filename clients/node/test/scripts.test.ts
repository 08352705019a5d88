// SPDX-License-Identifier: Apache-2.0
// Checks the npm scripts that run on a user's machine. git_install.test.ts runs them, but only in a POSIX shell.
import assert from "node:assert/strict";
import {readFileSync} from "node:fs";
import {join} from "node:path";
import {test} from "node:test";
import {SOURCE} from "./lib.js";

test("npm scripts use only what cmd.exe has too, and install the build tools in production", () => {
    for (const path of ["package.json", "clients/node/package.json"]) {
        const {scripts} = JSON.parse(readFileSync(join(SOURCE, path), "utf8")) as {scripts: Record<string, string>};
        for (const script of Object.values(scripts)) {
            for (const command of script.replace(/"[^"$%`\\]*"|[()]/g, "").split(/&&|\|\|/)) {
                assert.match(command.trim(), /^(cd \w+|(node|npm|protoc|tsc)( [\w ./=,-]*)?)$/);
                if (command.includes("npm ci")) assert.match(command, /--include=dev/);
            }
        }
    }
});
