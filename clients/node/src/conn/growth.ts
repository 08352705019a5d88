// SPDX-License-Identifier: Apache-2.0
// Learns of nodes that were added to the grid after its configuration was written.
import {NODES_MAX} from "../base/config.js";
import type {Context} from "../base/context.js";
import type {Why} from "../base/errors.js";
import type {StatusResult} from "../gen/mcomp_pb.js";
import {type CallOptions, PlainCall} from "./call.js";
import {parseNodeConfig} from "./endpoints.js";
import {MessagePiece} from "./piece.js";

const SUPERSEDED: Why = {status: "CANCELLED", text: "another node has responded"};

/** Returns false if the response is malformed. */
function recordAddedNodes({config, nodes}: Context, {addedNodes}: StatusResult): boolean {
    const count = config.nodes.length + addedNodes.length;
    try {
        if (count <= NODES_MAX) nodes.recordGrowth(count, addedNodes.map(parseNodeConfig));
        return count <= NODES_MAX;
    } catch {
        return false;
    }
}

/** Queries all nodes for the added nodes, and records the first response. Any will do, since a new node serves only
 *  after all others know of it. */
export async function refreshNodes(context: Context, options: CallOptions, defaultMs: number): Promise<void> {
    const calls = Array.from({length: context.nodes.count}, (_, node) => {
        const call = new PlainCall(context, options, defaultMs, []);
        call.add(
            node,
            new MessagePiece(
                call,
                {case: "status", value: {addedNodes: true}},
                (result) => result.case === "nodeStatus" && recordAddedNodes(context, result.value),
            ),
        );
        return call;
    });
    try {
        await Promise.any(calls.map((call) => call.run()));
    } catch (error) {
        throw (error as AggregateError).errors[0];
    }
    for (const call of calls.filter((item) => item.isUnderWay())) call.cancel(SUPERSEDED);
}
