// SPDX-License-Identifier: Apache-2.0
// Path handling that differs on Windows.
import {tmpdir} from "node:os";
import * as local from "node:path";

/** Returns a file's directory with a trailing separator, or "" for a bare file name. `paths` selects the platform's
 *  path rules. */
export function directoryOf(file: string, paths: Pick<typeof local, "basename"> = local): string {
    return file.slice(0, file.length - paths.basename(file).length);
}

/** Returns a temporary directory that is large enough for a snapshot. Avoids /tmp, which may be a tmpfs. */
export function largeTempDirectory(): string {
    return process.env["TMPDIR"] || (process.platform === "win32" ? tmpdir() : "/var/tmp");
}
