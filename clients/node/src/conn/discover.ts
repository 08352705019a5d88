// SPDX-License-Identifier: Apache-2.0
// Discovers a grid's configuration from its nodes. One node's Hello response has everything except the other nodes' addresses. Those come from the WRONG_NODE
// errors that it returns for reads of their segments.
import {resolve} from "node:path";
import {isDeepStrictEqual} from "node:util";
import {type Endpoint, type GridConfig, toEndpoint} from "../base/config.js";
import type {Context} from "../base/context.js";
import {McompError, type Why} from "../base/errors.js";
import type {ConnectionString} from "../base/url.js";
import type {Op} from "../wire/frame.js";
import {PlainCall} from "./call.js";
import {MessagePiece, type Piece} from "./piece.js";

const NODES_MAX = 256, MESSAGE_MAX = 1 << 30;

function parseEndpoint(address: string): Endpoint {
    const endpoint = toEndpoint(address);
    if (!endpoint)
        throw new McompError({status: "INVALID_ARGUMENT", text: `${JSON.stringify(address)} is no address of a node: write HOST:PORT, as in 192.0.2.1:7100`});
    return endpoint;
}

/** Returns a provisional configuration that has only the given node addresses. Errors: McompError INVALID_ARGUMENT. */
export function provisionalConfig({addresses, grid = "", files}: ConnectionString): GridConfig {
    const ca = files.ca ?? process.env["MCOMP_CA"];
    if (addresses.length === 0)
        throw new McompError({status: "INVALID_ARGUMENT", text: "no address was given: write that of a node, as in 192.0.2.1:7100"});
    return {grid, segmentSize: 0n, nodes: addresses.map(parseEndpoint), maxMessage: MESSAGE_MAX, ...(ca && {ca: resolve(ca)})};
}

function parseNodeEndpoints({address, secondAddress}: {address: string; secondAddress: string}): {home: Endpoint; second: Endpoint | undefined} {
    return {home: parseEndpoint(address), second: secondAddress ? parseEndpoint(secondAddress) : undefined};
}

/** A request to the node at one of the given addresses. */
class DiscoveryCall extends PlainCall {
    /** The node that owns the requested range, if the read was redirected. */
    owner: Why["owner"];

    constructor(context: Context, timeoutMs: number, number: number, op: Op) {
        super(context, {}, timeoutMs, []);
        this.add(number, new MessagePiece(this, op, (result) => result.case === "nodeStatus"));
    }

    override pieceFailed(piece: Piece, notDone: boolean, reason: Why): void {
        this.owner = reason.owner;
        if (reason.owner)
            this.pieceDone(piece);
        else
            super.pieceFailed(piece, notDone, reason);
    }
}

/** Queries all nodes of a provisional configuration and returns the full one. The first node to respond is used. Errors: McompError. */
export async function discover(context: Context, timeoutMs: number): Promise<GridConfig> {
    const {nodes: given, ca, grid: expectedGrid} = context.config;
    const responses = given.map(async (_, number) => {
        await new DiscoveryCall(context, timeoutMs, number, {case: "status", value: {}}).run();
        return context.conn(number);
    });
    const {node: number, hello, title} = await Promise.any(responses).catch(({errors}: AggregateError) => { throw errors[0]; });
    const {grid, segmentSize, nodes: count, node, maxMessage} = hello!;
    const locateNode = async (other: number) => {
        const call = new DiscoveryCall(context, timeoutMs, number, {case: "read", value: {address: BigInt(other) * segmentSize, length: 1n}});
        await call.run();
        return parseNodeEndpoints(call.owner ?? {address: "", secondAddress: ""});
    };
    if (node >= count || count > NODES_MAX || segmentSize === 0n)
        throw new McompError({status: "INTERNAL", text: `${title}: it says that it is node ${node} of ${count}, with ${segmentSize} bytes`});
    if (expectedGrid && expectedGrid !== grid)
        throw new McompError({status: "FAILED_PRECONDITION",
            text: `the connection string names grid "${expectedGrid}", and the nodes belong to grid "${grid}"`});
    if (given.length === count && node !== number)
        throw new McompError({status: "INVALID_ARGUMENT", text: `${title} is node ${node}: give the addresses of all nodes in their order, or that of one`});
    const common = {grid, segmentSize, maxMessage: Number(maxMessage), ...(ca && {ca})};
    if (given.length === count && !hello!.secondAddress)
        return {...common, nodes: given};
    const responder = hello!.secondAddress ? parseNodeEndpoints(hello!) : {home: given[number]!, second: undefined};
    const reported = await Promise.all(Array.from({length: count}, (_, i) => (i === node ? responder : locateNode(i))));
    // The grid may know a node under a different address than the caller does. In that case its second process is unknown.
    const endpoints = reported.map((pair, i) => (given.length !== count || [pair.home, pair.second].some((item) => isDeepStrictEqual(item, given[i])) ? pair
        : {home: given[i]!, second: undefined}));
    return {...common, nodes: endpoints.map((item) => item.home), secondAddresses: endpoints.map((item) => item.second)};
}
