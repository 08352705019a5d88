// SPDX-License-Identifier: Apache-2.0
// The grid that a client tries if it has no configuration at all. `mcomp dev` starts one there.
import {connect} from "node:net";
import {findMissingError} from "./config.js";
import {McompError} from "./errors.js";
import type {ConnectionString} from "./url.js";

const HOST = "127.0.0.1",
    PORT = 7100;
const PROBE_TIMEOUT_MS = 2000;
const REMEDY = "start a local grid with 'mcomp dev', or name another in MCOMP_URL or MCOMP_CONFIG";

/** Returns true if `$MCOMP_CONFIG` is unset or empty, and neither default file exists. */
export function isConfigAbsent(): boolean {
    return (
        !process.env["MCOMP_CONFIG"] &&
        findMissingError("mcomp.cfg") !== undefined &&
        findMissingError("/etc/mcomp/mcomp.cfg") !== undefined
    );
}

/** Returns true if a connection to the default address fails. Discovery alone would retry until its timeout. */
function isPortClosed(): Promise<boolean> {
    return new Promise((resolve) => {
        const socket = connect({host: HOST, port: PORT, timeout: PROBE_TIMEOUT_MS});
        const finish = (isClosed: boolean) => {
            socket.destroy();
            resolve(isClosed);
        };
        // A timeout proves nothing, since the event loop may have been blocked.
        socket
            .on("connect", () => {
                finish(false);
            })
            .on("timeout", () => {
                finish(false);
            })
            .on("error", () => {
                finish(true);
            });
    });
}

/** Calls `open` with the default address. Errors: McompError NOT_FOUND, as for a missing mcomp.cfg, if nothing listens
 *  there; otherwise those of `open`. */
export async function openDefaultGrid<T>(open: (url: ConnectionString) => Promise<T>): Promise<T> {
    if (await isPortClosed()) {
        throw new McompError({
            status: "NOT_FOUND",
            cause: findMissingError("mcomp.cfg"),
            text:
                "no configuration (looked at $MCOMP_URL, $MCOMP_CONFIG, ./mcomp.cfg and /etc/mcomp/mcomp.cfg), " +
                `and nothing answers at ${HOST}:${PORT}: ${REMEDY}`,
        });
    }
    try {
        return await open({addresses: [`${HOST}:${PORT}`], options: {}, files: {}});
    } catch (error) {
        if (!(error instanceof McompError)) throw error;
        throw new McompError({
            status: error.status,
            cause: error,
            text: `${error.message}; this address is the default without a configuration: ${REMEDY}`,
        });
    }
}
