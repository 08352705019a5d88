// SPDX-License-Identifier: Apache-2.0
// What differs on Windows.
import {tmpdir} from "node:os";
import * as local from "node:path";

/** The folder of a file, with the separator at its end; empty for a mere name. paths: those of the system. */
export function folderOf(file: string, paths: Pick<local.PlatformPath, "basename"> = local): string {
    return file.slice(0, file.length - paths.basename(file).length);
}

/** Where a whole snapshot has room: /tmp may be memory. */
export function roomyFolder(): string {
    return process.env["TMPDIR"] || (process.platform === "win32" ? tmpdir() : "/var/tmp");
}
