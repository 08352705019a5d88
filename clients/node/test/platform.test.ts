// SPDX-License-Identifier: Apache-2.0
// Tests other platforms and runtimes, by simulating them.
import assert from "node:assert/strict";
import {spawnSync} from "node:child_process";
import {tmpdir} from "node:os";
import {win32} from "node:path";
import {test} from "node:test";
import {directoryOf, largeTempDirectory} from "../src/base/platform.js";
import {mainTime, synchronize} from "../src/structures/lease_thread/clock.js";

test("a configuration file's directory is found on each platform", () => {
    assert.equal(directoryOf("/etc/mcomp/mcomp.cfg"), "/etc/mcomp/");
    assert.equal(directoryOf("mcomp.cfg"), "");
    assert.equal(directoryOf("C:\\grid\\mcomp.cfg", win32), "C:\\grid\\");
    assert.equal(directoryOf("C:/grid/mcomp.cfg", win32), "C:/grid/");
});

test("the temporary directory for snapshots suits the platform", () => {
    const given = process.env["TMPDIR"],
        system = process.platform;
    delete process.env["TMPDIR"];
    try {
        assert.equal(largeTempDirectory(), "/var/tmp");
        Object.defineProperty(process, "platform", {value: "win32"});
        assert.equal(largeTempDirectory(), tmpdir());
    } finally {
        Object.defineProperty(process, "platform", {value: system});
        if (given !== undefined) process.env["TMPDIR"] = given;
    }
});

test("an outdated Node.js is refused, but not Bun's imitation of one", () => {
    const load = (versions: object) => {
        const program = `Object.defineProperty(process, "versions", {value: ${JSON.stringify(versions)}});
            require("../src/index.js");`;
        return spawnSync(process.execPath, ["--eval", program], {cwd: __dirname, encoding: "utf8"});
    };
    assert.match(load({node: "24.3.0"}).stderr, /mcomp needs Node\.js 26 or later, but this is 24\.3\.0/);
    assert.equal(load({node: "24.3.0", bun: "1.3.0"}).status, 0);
});

test("the lease thread follows a main thread whose clock is ahead, as on Bun and Deno", () => {
    const ahead = 3600n * 10n ** 9n,
        sentAt = process.hrtime.bigint() + ahead;
    synchronize(sentAt);
    synchronize(sentAt - ahead); // a slower message
    assert.ok(sentAt <= mainTime() && mainTime() <= process.hrtime.bigint() + ahead);
});
