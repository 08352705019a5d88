// SPDX-License-Identifier: Apache-2.0
// Finds out which server process listens at an address, and where that process says a node is. Each query has a
// connection of its own and sends no Hello, so backups respond too.
import {connect, type Socket} from "node:net";
import type {TLSSocket} from "node:tls";
import {type Endpoint, formatEndpoint, toEndpoint} from "../base/config.js";
import {callAt, type Context, now} from "../base/context.js";
import {McompError} from "../base/errors.js";
import type {StatusResult} from "../gen/mcomp_pb.js";
import {decodeResponse, encodeRequest, FrameReader} from "../wire/frame.js";
import {isSameEndpoint} from "./endpoints.js";

const RESPONSE_BYTES_MAX = 1 << 20;

/** Resolves to the status in the first response. Rejects if there is none. */
function receiveStatus(socket: Socket): Promise<StatusResult> {
    return new Promise((resolve, reject) => {
        const reader = new FrameReader({
            limit: () => RESPONSE_BYTES_MAX,
            message(body) {
                const {result} = decodeResponse(body);
                if (result.case === "nodeStatus") resolve(result.value);
                else socket.destroy();
                return false;
            },
            beginRead: () => undefined,
            endRead: () => undefined,
            breakOff: () => socket.destroy(),
        });
        socket.on("error", reject).on("close", reject);
        socket.on("data", (bytes: Buffer) => {
            try {
                reader.feed(bytes);
            } catch {
                socket.destroy();
            }
        });
    });
}

async function exchange({identity, connectTimeoutMs, isKnown}: Context, {host, port}: Endpoint, node: number) {
    const options = {host, port, noDelay: true, autoSelectFamily: true};
    const socket = (identity ? identity.connect(options) : connect(options)).unref();
    const timer = callAt(now() + connectTimeoutMs, () => socket.destroy());
    if (isKnown) timer.unref(); // a background search must not keep the process alive
    socket.on(identity ? "secureConnect" : "connect", () => {
        if (identity?.verifyPeer(socket as TLSSocket, node, true)) socket.destroy();
        else socket.write(Buffer.from(encodeRequest(1, 0, {case: "status", value: {locatePlusOne: node + 1}})));
    });
    try {
        return await receiveStatus(socket);
    } finally {
        clearTimeout(timer);
        socket.destroy();
    }
}

/** Returns the status of the process at an address, with the location of `node`. Returns undefined unless a process of
 *  this grid responds. */
export async function identify(
    context: Context,
    address: Endpoint | undefined,
    node = 0,
): Promise<StatusResult | undefined> {
    const status = address && (await exchange(context, address, node).catch(() => undefined));
    const {grid, segmentSize, nodes} = context.config;
    const isOurs = status?.grid === grid && status.segmentSize === segmentSize && status.nodes === nodes.length;
    return isOurs || !context.isKnown ? status : undefined;
}

/** Compares the process that responded at an address with the one at the address that was reported for it. Unless they
 *  are the same, the report is for another network. Another grid's has the same node number and role, but other memory. */
export async function compareProcesses(
    context: Context,
    address: Endpoint,
    status: StatusResult,
    reported = "",
): Promise<"same" | "other grid" | "unknown"> {
    const target = toEndpoint(reported);
    const other = isSameEndpoint(target, address) ? status : await identify(context, target);
    if (other?.node !== status.node || other.secondProcess !== status.secondProcess) return "unknown";
    if (other.segmentId === status.segmentId) return "same";
    return other.segmentId && status.segmentId ? "other grid" : "unknown";
}

/** Returns true if the addresses that the process at this one reports are valid in this network.
 *  Errors: McompError FAILED_PRECONDITION if they are needed, and lead to another grid. */
export async function checkReports(context: Context, address: Endpoint, areNeeded = true): Promise<boolean> {
    const status = await identify(context, address);
    // A load balancer may lead to a dead or starting process this time, which is no sign of a tunnel.
    if (!status?.location) return true;
    const match = await compareProcesses(context, address, status, status.location.ownAddress);
    if (match === "other grid" && areNeeded)
        throw new McompError({
            status: "FAILED_PRECONDITION",
            text:
                `${formatEndpoint(address)} reports its address as ${status.location.ownAddress}, where another grid responds: ` +
                "correct the outside_address settings in its mcomp.cfg, or use a file with the addresses that are valid here",
        });
    return match === "same";
}
