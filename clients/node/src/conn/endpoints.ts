// SPDX-License-Identifier: Apache-2.0
// The network addresses of a node's server processes. All connections of a grid share this state.
import {lookup} from "node:dns/promises";
import type {Endpoint, GridConfig} from "../base/config.js";

/** The endpoints of one node. A replicated node has two processes: either may be the primary, and the other one rejects requests. */
export class NodeEndpoints {
    all: readonly Endpoint[];
    /** Index of the process that is believed to be the primary. */
    serving = 0;
    /** Cached DNS results for each endpoint. */
    private readonly resolved: (readonly string[] | undefined)[] = [];
    /** For each endpoint, whether the last connection attempt failed. */
    private readonly unreachable: boolean[] = [];

    constructor(config: GridConfig, node: number) {
        const second = config.secondAddresses?.[node];
        this.all = [config.nodes[node]!, ...(second ? [second] : [])];
    }

    get isPair(): boolean {
        return this.all.length > 1;
    }

    /** Resolves an endpoint's host name to IP addresses. For a replicated node, the cached result is used while either process is reachable, because the name
     *  server may have failed together with the other process. */
    async resolve(index: number): Promise<readonly string[]> {
        const cached = this.isPair ? this.resolved[index] : undefined;
        if (cached && !this.all.every((_, i) => this.unreachable[i]))
            return cached;
        try {
            return (this.resolved[index] = (await lookup(this.all[index]!.host, {all: true})).map((entry) => entry.address));
        } catch (error) {
            if (cached)
                return cached;
            this.unreachable[index] = true;
            throw error;
        }
    }

    /** Records the result of a connection attempt. */
    recordAttempt(index: number, isReachable: boolean): void {
        this.unreachable[index] = !isReachable;
    }
}
