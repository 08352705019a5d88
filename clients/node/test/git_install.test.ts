// SPDX-License-Identifier: Apache-2.0
// Installs the package through the package.json in the top directory, which builds it from its sources.
import {cpSync, mkdirSync} from "node:fs";
import {join} from "node:path";
import {test} from "node:test";
import {SOURCE} from "./lib.js";
import {HERE, NPM, PROGRAMS, Project} from "./project.js";

test("the package is installed from a git repository", async () => {
    const user = new Project(),
        repository = join(user.folder, "repository"),
        git = (...args: string[]) => user.run("git", "-C", repository, ...args);
    try {
        mkdirSync(join(repository, "clients"), {recursive: true});
        for (const name of ["proto", "LICENSE", "package.json"])
            cpSync(join(SOURCE, name), join(repository, name), {recursive: true});
        cpSync(HERE, join(repository, "clients", "node"), {
            recursive: true,
            filter: (path) => !/(node_modules|dist|gen)$/.test(path),
        });
        git("init", "-q");
        git("add", "-A");
        git(
            "-c",
            "user.name=test",
            "-c",
            "user.email=test@example.com",
            "-c",
            "commit.gpgsign=false",
            "commit",
            "-q",
            "-m",
            "all",
        );
        user.write(PROGRAMS);
        user.run("npm", "install", ...NPM, "--allow-git=root", "--omit=dev", `git+file://${repository}`);
        await user.check("module.mjs", "common.cjs");
    } finally {
        user.remove();
    }
});
