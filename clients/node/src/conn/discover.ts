// SPDX-License-Identifier: Apache-2.0
// Discovers a grid's configuration from its nodes. One node's Hello response has everything except the other nodes'
// addresses. Those come from the WRONG_NODE errors that it returns for reads of their segments.
import {resolve} from "node:path";
import {type GridConfig, type NodeConfig, NODES_MAX, origins, toEndpoint} from "../base/config.js";
import type {Context} from "../base/context.js";
import {McompError, type Why} from "../base/errors.js";
import type {ConnectionString} from "../base/url.js";
import type {HelloResult, StatusResult} from "../gen/mcomp_pb.js";
import type {Op} from "../wire/frame.js";
import {type CallOptions, PlainCall} from "./call.js";
import {isSameEndpoint, parseEndpoint, parseNodeConfig, parseOptional} from "./endpoints.js";
import {checkReports} from "./identify.js";
import {MessagePiece, type Piece} from "./piece.js";
import {withDeadline} from "./retries.js";

const MESSAGE_MAX = 1 << 30;

/** Returns a provisional configuration that has only the given node addresses. Errors: McompError INVALID_ARGUMENT. */
export function provisionalConfig({addresses, grid = "", files}: ConnectionString): GridConfig {
    const ca = files.ca ?? process.env["MCOMP_CA"];
    if (addresses.length === 0)
        throw new McompError({
            status: "INVALID_ARGUMENT",
            text: "no address was given: write that of a node, as in 192.0.2.1:7100",
        });
    return {
        grid,
        segmentSize: 0n,
        nodes: addresses.map(parseEndpoint),
        maxMessage: MESSAGE_MAX,
        ...(ca && {ca: resolve(ca)}),
    };
}

/** A request to the node at one of the given addresses. */
class DiscoveryCall extends PlainCall {
    /** The node that owns the requested range, if the read was redirected. */
    owner: Why["owner"];
    nodeStatus: StatusResult | undefined;

    constructor(context: Context, options: CallOptions, number: number, op: Op) {
        super(context, options, Infinity, []);
        this.add(
            number,
            new MessagePiece(this, op, (result) => {
                if (result.case === "nodeStatus") this.nodeStatus = result.value;
                return result.case === "nodeStatus";
            }),
        );
    }

    override pieceFailed(piece: Piece, notDone: boolean, reason: Why): void {
        this.owner = reason.owner;
        if (reason.owner) this.pieceDone(piece);
        else super.pieceFailed(piece, notDone, reason);
    }
}

/** Requests a node's status. Errors: McompError, UNAVAILABLE if the node has not joined the grid. */
async function queryNode(context: Context, options: CallOptions, number: number) {
    const call = new DiscoveryCall(context, options, number, {
        case: "status",
        value: {snapshotAddresses: true, addedNodes: true},
    });
    await call.run();
    const conn = context.conn(number),
        {node, nodeCount} = conn.hello!;
    if (nodeCount > 0 && node >= nodeCount)
        throw new McompError({
            status: "UNAVAILABLE",
            text: `${conn.title} is node ${node}, which has not joined the grid yet`,
        });
    return {conn, status: call.nodeStatus!};
}

/** Returns the addresses of a node's snapshot processes. */
function findSnapshotAddresses(status: StatusResult, node: number): Partial<NodeConfig> {
    const added = status.addedNodes[node - status.nodes];
    const snapshotAddress = parseOptional(added?.snapshotAddress ?? status.snapshotAddresses[node]);
    const secondSnapshotAddress = parseOptional(added?.secondSnapshotAddress ?? status.secondSnapshotAddresses[node]);
    return snapshotAddress ? {snapshotAddress, secondSnapshotAddress} : {};
}

/** Returns the addresses that need no further query, by node. `hello` is the response from given address `number`.
 *  `tunnel` is that address, unless the reported ones are known to be valid in this network. */
async function chooseAddresses(context: Context, number: number, hello: HelloResult, count: number) {
    const given = context.config.nodes,
        reached = context.nodes.listed[number]!.all[0]!,
        isPair = hello.secondAddress !== "";
    const listsAll = given.length === count || (isPair && given.length === 2 * count);
    const isInOrder = hello.node === number && (listsAll || given.length === hello.nodes);
    const known: NodeConfig[] = [];
    const seed = hello.addressesHash ? given[number]! : reached,
        keepsList = isInOrder && !isPair;
    let isDirect = [hello.address, hello.secondAddress].some((own) => isSameEndpoint(toEndpoint(own), seed));
    if (!isDirect && !(keepsList && listsAll))
        isDirect = hello.addressesHash ? await checkReports(context, seed, !listsAll) : isPair && !isInOrder;
    if (isDirect && !keepsList) known[hello.node] = parseNodeConfig(hello);
    else if (listsAll || isInOrder)
        known.push(...given.slice(0, count).map((address, i) => ({address, secondAddress: given[count + i]})));
    else known[hello.node] = {address: reached, secondAddress: parseOptional(hello.secondAddress)};
    return {known, tunnel: isDirect || !hello.addressesHash ? undefined : seed};
}

/** Queries all nodes of a provisional configuration and returns the full one. The first node to respond is used.
 *  Errors: McompError. */
export async function discover(context: Context, timeoutMs: number): Promise<GridConfig> {
    const {nodes: given, ca, grid: expectedGrid} = context.config;
    const options = withDeadline({timeoutMs}, timeoutMs);
    const responses = given.map((_, number) => queryNode(context, options, number));
    const {
        conn: {node: number, hello, title},
        status,
    } = await Promise.any(responses).catch(({errors}: AggregateError) => {
        throw errors[0];
    });
    const {grid, segmentSize, nodes: initial, nodeCount, node, maxMessage} = hello!,
        count = Math.max(initial, nodeCount);
    const locateNode = async (other: number) => {
        const call = new DiscoveryCall(context, options, number, {
            case: "read",
            value: {address: BigInt(other) * segmentSize, length: 1n},
        });
        await call.run();
        return parseNodeConfig(call.owner ?? {address: ""});
    };
    if (initial === 0 || node >= count || count > NODES_MAX || segmentSize === 0n)
        throw new McompError({
            status: "INTERNAL",
            text: `${title}: it says that it is node ${node} of ${count}, with ${segmentSize} bytes`,
        });
    if (expectedGrid && expectedGrid !== grid)
        throw new McompError({
            status: "FAILED_PRECONDITION",
            text: `the connection string names grid "${expectedGrid}", and the nodes belong to grid "${grid}"`,
        });
    const connectTimeoutMs = Math.min(context.connectTimeoutMs, timeoutMs / 2);
    const {known, tunnel} = await chooseAddresses({...context, connectTimeoutMs}, number, hello!, count);
    const servers = await Promise.all(Array.from({length: count}, async (_, i) => known[i] ?? locateNode(i)));
    const all = servers.map((item, i) => ({...item, ...findSnapshotAddresses(status, i)}));
    const first = all.slice(0, initial);
    const config = {
        grid,
        segmentSize,
        maxMessage: Number(maxMessage),
        ...(ca && {ca}),
        nodes: first.map((item) => item.address),
        secondAddresses: first.map((item) => item.secondAddress),
        ...(first.some((item) => item.snapshotAddress) && {
            snapshotAddresses: first.map((item) => item.snapshotAddress),
            secondSnapshotAddresses: first.map((item) => item.secondSnapshotAddress),
        }),
        ...(count > initial && {addedNodes: all.slice(initial)}),
    };
    origins.set(config, {seeds: given, tunnel});
    return config;
}
