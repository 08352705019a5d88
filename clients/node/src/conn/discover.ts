// SPDX-License-Identifier: Apache-2.0
// Learning the configuration of a grid from its nodes: one tells all but the addresses of the others, and those come with its refusals of reads that belong to
// them.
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

function endpointOf(address: string): Endpoint {
    const endpoint = toEndpoint(address);
    if (!endpoint)
        throw new McompError({status: "INVALID_ARGUMENT", text: `${JSON.stringify(address)} is no address of a node: write HOST:PORT, as in 192.0.2.1:7100`});
    return endpoint;
}

/** A grid of which only addresses are known, of one node or more. Errors: McompError INVALID_ARGUMENT. */
export function unknownGrid({addresses, grid = "", files}: ConnectionString): GridConfig {
    const ca = files.ca ?? process.env["MCOMP_CA"];
    if (addresses.length === 0)
        throw new McompError({status: "INVALID_ARGUMENT", text: "no address was given: write that of a node, as in 192.0.2.1:7100"});
    return {grid, segmentSize: 0n, nodes: addresses.map(endpointOf), maxMessage: MESSAGE_MAX, ...(ca && {ca: resolve(ca)})};
}

function placeOf({address, secondAddress}: {address: string; secondAddress: string}): {home: Endpoint; second: Endpoint | undefined} {
    return {home: endpointOf(address), second: secondAddress ? endpointOf(secondAddress) : undefined};
}

/** A question to the node at one of the addresses. */
class Question extends PlainCall {
    /** Whose the bytes are that were to be read. */
    owner: Why["owner"];

    constructor(context: Context, timeoutMs: number, number: number, op: Op) {
        super(context, {}, timeoutMs, []);
        this.add(number, new MessagePiece(this, op, (result) => result.case === "nodeStatus"));
    }

    override pieceFailed(piece: Piece, notDone: boolean, why: Why): void {
        this.owner = why.owner;
        if (why.owner)
            this.pieceDone(piece);
        else
            super.pieceFailed(piece, notDone, why);
    }
}

/** Ask the nodes of an unknown grid; the first answer counts. Errors: McompError. */
export async function discover(context: Context, timeoutMs: number): Promise<GridConfig> {
    const {nodes: given, ca, grid: wanted} = context.config;
    const answers = given.map(async (_, number) => {
        await new Question(context, timeoutMs, number, {case: "status", value: {}}).run();
        return context.conn(number);
    });
    const {node: number, hello, title} = await Promise.any(answers).catch(({errors}: AggregateError) => { throw errors[0]; });
    const {grid, segmentSize, nodes: count, node, maxMessage} = hello!;
    const whereIs = async (other: number) => {
        const question = new Question(context, timeoutMs, number, {case: "read", value: {address: BigInt(other) * segmentSize, length: 1n}});
        await question.run();
        return placeOf(question.owner ?? {address: "", secondAddress: ""});
    };
    if (node >= count || count > NODES_MAX || segmentSize === 0n)
        throw new McompError({status: "INTERNAL", text: `${title}: it says that it is node ${node} of ${count}, with ${segmentSize} bytes`});
    if (wanted && wanted !== grid)
        throw new McompError({status: "FAILED_PRECONDITION", text: `the connection string names grid "${wanted}", and the nodes belong to grid "${grid}"`});
    if (given.length === count && node !== number)
        throw new McompError({status: "INVALID_ARGUMENT", text: `${title} is node ${node}: give the addresses of all nodes in their order, or that of one`});
    const rest = {grid, segmentSize, maxMessage: Number(maxMessage), ...(ca && {ca})};
    if (given.length === count && !hello!.secondAddress)
        return {...rest, nodes: given};
    const own = hello!.secondAddress ? placeOf(hello!) : {home: given[number]!, second: undefined};
    const told = await Promise.all(Array.from({length: count}, (_, i) => (i === node ? own : whereIs(i))));
    // The grid may know a node by another address than the caller does; then we do not know where its second server is.
    const places = told.map((place, i) => (given.length !== count || [place.home, place.second].some((one) => isDeepStrictEqual(one, given[i])) ? place
        : {home: given[i]!, second: undefined}));
    return {...rest, nodes: places.map((one) => one.home), secondAddresses: places.map((one) => one.second)};
}
