// SPDX-License-Identifier: Apache-2.0
// Keeps a client from combining nodes of two grids that have the same name and size, by the rules in
// docs/reference/writing-a-client.md, "Telling grids apart".
import {type Endpoint, formatEndpoint} from "../base/config.js";
import type {Context} from "../base/context.js";
import type {HelloResult} from "../gen/mcomp_pb.js";
import type {Member} from "./endpoints.js";
import {compareProcesses, identify} from "./identify.js";

/** Returns true if either process expects the other one at an address where a third plays the same role. */
async function areTwoGrids(context: Context, ...members: [Member, Member]): Promise<boolean> {
    const found = await Promise.all(members.map(({address}, i) => identify(context, address, members[1 - i]!.node)));
    if (!found[0] || !found[1] || found[0].location?.addressesHash === found[1].location?.addressesHash) return false;
    const matches = members.map(({address}, i) => {
        const reported = found[1 - i]!.location?.addresses?.[found[i]!.secondProcess ? "secondAddress" : "address"];
        return compareProcesses(context, address, found[i]!, reported);
    });
    return (await Promise.all(matches)).includes("other grid");
}

/** Returns undefined if the process is admitted at once. Otherwise resolves to the reason to refuse it, if any. */
export function checkGrid(
    context: Context,
    {node, segmentId, addressesHash}: HelloResult,
    address: Endpoint,
): Promise<string | undefined> | undefined {
    if (!context.isKnown || !addressesHash) return undefined;
    const {nodes} = context,
        candidate = {node, segmentId, address};
    const admit = () => {
        nodes.admitted.set(node, candidate);
        nodes.admittedHash = addressesHash;
        return undefined;
    };
    if (addressesHash === nodes.admittedHash || segmentId === nodes.admitted.get(node)?.segmentId) return admit();
    const reference = [...nodes.admitted.values()].find((other) => other.node !== node);
    if (!reference) return admit();
    const reason =
        `it is not in the same grid as node ${reference.node} (${formatEndpoint(reference.address)}): ` +
        "correct the addresses in the connection string or in mcomp.cfg";
    return areTwoGrids(context, candidate, reference).then((isForeign) => (isForeign ? reason : admit()));
}
