// SPDX-License-Identifier: Apache-2.0
// The handshake with a memory server: the Hello request, and the check of its result.
import type {Context} from "../base/context.js";
import type {HelloResult} from "../gen/mcomp_pb.js";
import {encodeRequest, toTimeout} from "../wire/frame.js";

export const HELLO_ID = 1;
const PROTOCOL_VERSION = 1;
const LIBRARY = "mcomp-node/0.10.0"; // as servers are told
const MESSAGE_MIN = 4096n;
const OLD_SERVERS = /^mcomp[^/]*\/0\.[0-8]\./; // these would ignore fields that they do not know

/** Returns the first frame of a connection to `node`, or to any node if that is undefined. It is valid until the next
 *  frame is encoded. */
export function encodeHello(context: Context, node: number | undefined, unixKey = 0n): Uint8Array {
    const {config, clientName, program, connectTimeoutMs, isKnown} = context;
    const ours = {
        grid: config.grid,
        segmentSize: config.segmentSize,
        nodes: config.nodes.length,
        nodePlusOne: node === undefined ? 0 : node + 1,
    };
    const self = {client: clientName, program, library: LIBRARY, processId: BigInt(process.pid)};
    const hello = {
        protocolVersion: PROTOCOL_VERSION,
        ...self,
        takesFarewell: true,
        supportsGrowth: true,
        protectStructures: context.protectStructures,
        overwritesDirectory: !context.protectStructures,
        unixKey,
        ...(isKnown && ours),
    };
    return encodeRequest(HELLO_ID, toTimeout(connectTimeoutMs), {case: "hello", value: hello});
}

/** Returns why the client cannot use this server as `node`, or undefined if it can. */
export function findRefusal(context: Context, node: number, result: HelloResult): string | undefined {
    if (OLD_SERVERS.test(result.server)) return "the server is older than mcomp 0.9: upgrade the servers first";
    const mismatch = findMismatch(context, node, result);
    return mismatch && `configurations differ: ${mismatch}`;
}

/** Describes how the server differs from what the client expects of `node`. Returns undefined if it does not. */
function findMismatch({config, isKnown}: Context, node: number, result: HelloResult): string | undefined {
    if (result.protocolVersion !== PROTOCOL_VERSION)
        return `the node uses protocol version ${result.protocolVersion}, this client uses ${PROTOCOL_VERSION}`;
    if (result.maxMessage < MESSAGE_MIN)
        return `the node's max_message is ${result.maxMessage}, less than the minimum of ${MESSAGE_MIN}`;
    if (!isKnown) return undefined;
    if (result.grid !== config.grid)
        return `the node's grid is ${JSON.stringify(result.grid)}, this client's is "${config.grid}"`;
    if (result.segmentSize !== config.segmentSize)
        return `the node's segment_size is ${result.segmentSize}, this client's is ${config.segmentSize}`;
    if (result.nodes !== config.nodes.length)
        return `the node's mcomp.cfg has ${result.nodes} nodes, this client's has ${config.nodes.length}`;
    return result.node === node ? undefined : `this address belongs to node ${result.node}, not to node ${node}`;
}

/** Returns true if the user asked to be told of lost memory, and the node's memory is not the one that the client first
 *  saw. Records that first one. */
export function hasLostMemory({firstMemory}: Context, node: number, {segmentId}: HelloResult): boolean {
    const known = firstMemory?.get(node) ?? segmentId;
    firstMemory?.set(node, known);
    return known !== segmentId;
}
