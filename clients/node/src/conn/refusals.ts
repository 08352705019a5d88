// SPDX-License-Identifier: Apache-2.0
// Interprets a node's error responses.
import {statusName, type StatusName, type Why} from "../base/errors.js";
import type {Response} from "../gen/mcomp_pb.js";

/** Returns the status and a readable text for an error response. */
export function explain(response: Response): Why {
    const status = statusName(response.status),
        {result} = response;
    const owner =
        result.case === "wrongNode"
            ? ` (the server says they belong to node ${result.value.node}, ${JSON.stringify(result.value.address)})`
            : "";
    return {
        status,
        text: (response.message || status) + owner,
        ...(result.case === "wrongNode" && {owner: result.value}),
    };
}

/** Returns true if a new connection would be refused in the same way. */
export function isUnwanted(status: StatusName): boolean {
    return status === "UNAUTHENTICATED" || status === "PERMISSION_DENIED";
}

/** Returns true if the node may accept the request later. */
export function isBusy(status: StatusName): boolean {
    return status === "RESOURCE_EXHAUSTED" || status === "UNAVAILABLE";
}
