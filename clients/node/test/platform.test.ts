// SPDX-License-Identifier: Apache-2.0
// What differs on Windows, played here.
import assert from "node:assert/strict";
import {tmpdir} from "node:os";
import {win32} from "node:path";
import {test} from "node:test";
import {folderOf, roomyFolder} from "../src/base/platform.js";

test("the folder of a configuration is found on each system", () => {
    assert.equal(folderOf("/etc/mcomp/mcomp.cfg"), "/etc/mcomp/");
    assert.equal(folderOf("mcomp.cfg"), "");
    assert.equal(folderOf("C:\\grid\\mcomp.cfg", win32), "C:\\grid\\");
    assert.equal(folderOf("C:/grid/mcomp.cfg", win32), "C:/grid/");
});

test("snapshots have room for a while on each system", () => {
    const given = process.env["TMPDIR"], system = process.platform;
    delete process.env["TMPDIR"];
    try {
        assert.equal(roomyFolder(), "/var/tmp");
        Object.defineProperty(process, "platform", {value: "win32"});
        assert.equal(roomyFolder(), tmpdir());
    } finally {
        Object.defineProperty(process, "platform", {value: system});
        if (given !== undefined)
            process.env["TMPDIR"] = given;
    }
});
