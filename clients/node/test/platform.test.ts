// SPDX-License-Identifier: Apache-2.0
// Tests Windows path handling, by simulating that platform.
import assert from "node:assert/strict";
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

test("the lease thread follows a main thread whose clock is ahead, as on Bun and Deno", () => {
    const ahead = 3600n * 10n ** 9n,
        sentAt = process.hrtime.bigint() + ahead;
    synchronize(sentAt);
    synchronize(sentAt - ahead); // a slower message
    assert.ok(sentAt <= mainTime() && mainTime() <= process.hrtime.bigint() + ahead);
});
