// SPDX-License-Identifier: Apache-2.0
// The network addresses of a node's server processes. All connections of a grid share this state.
import {lookup} from "node:dns/promises";
import type {Endpoint, GridConfig, NodeConfig} from "../base/config.js";

/** The endpoints of one node. A replicated node has two processes: either may be the primary, and the other one rejects
 *  requests. */
export class NodeEndpoints {
    all: readonly Endpoint[];
    /** Index of the process that is believed to be the primary. */
    serving = 0;
    /** Cached DNS results for each endpoint. */
    private readonly resolved: (readonly string[] | undefined)[] = [];
    /** For each endpoint, whether the last connection attempt failed. */
    private readonly unreachable: boolean[] = [];

    constructor(readonly config: NodeConfig) {
        this.all = [config.address, ...(config.secondAddress ? [config.secondAddress] : [])];
    }

    get isPair(): boolean {
        return this.all.length > 1;
    }

    /** Resolves an endpoint's host name to IP addresses. For a replicated node, the cached result is used while either
     *  process is reachable, because the name server may have failed together with the other process. */
    async resolve(index: number): Promise<readonly string[]> {
        const cached = this.isPair ? this.resolved[index] : undefined;
        if (cached && !this.all.every((_, i) => this.unreachable[i])) return cached;
        try {
            return (this.resolved[index] = (await lookup(this.all[index]!.host, {all: true})).map(
                (entry) => entry.address,
            ));
        } catch (error) {
            if (cached) return cached;
            this.unreachable[index] = true;
            throw error;
        }
    }

    /** Records the result of a connection attempt. */
    recordAttempt(index: number, isReachable: boolean): void {
        this.unreachable[index] = !isReachable;
    }
}

/** The nodes of a grid, as far as they are known. The table only grows. */
export class NodeTable {
    /** The nodes whose addresses are known: the initial ones, and added ones whether or not they have joined. */
    readonly listed: NodeEndpoints[];
    /** The number of nodes that are known to have joined. */
    count: number;
    /** The end of the valid addresses: those of all listed nodes. */
    addressLimit = 0n;

    constructor(private readonly config: GridConfig) {
        this.listed = config.nodes.map(
            (address, node) =>
                new NodeEndpoints({
                    address,
                    snapshotAddress: config.snapshotAddresses?.[node],
                    secondAddress: config.secondAddresses?.[node],
                    secondSnapshotAddress: config.secondSnapshotAddresses?.[node],
                }),
        );
        this.count = config.nodes.length;
        this.recordGrowth(0, config.addedNodes);
    }

    /** Records the node count and the added nodes that a server has reported. Keeps known addresses, and skips nodes
     *  without one. */
    recordGrowth(count: number, added: readonly NodeConfig[] = []): void {
        const {listed, config} = this;
        listed.push(...added.slice(listed.length - config.nodes.length).map((node) => new NodeEndpoints(node)));
        this.count = Math.max(this.count, Math.min(count, listed.length));
        this.addressLimit = config.segmentSize * BigInt(listed.length);
    }

    /** Records the added nodes that another handle of the same grid knows. */
    copyFrom(other: NodeTable): void {
        if (other !== this)
            this.recordGrowth(
                other.count,
                other.listed.slice(this.config.nodes.length).map(({config}) => config),
            );
    }
}
