// SPDX-License-Identifier: Apache-2.0
// Finds nodes that have moved, by the rules in docs/reference/writing-a-client.md, "Finding nodes". Connections report
// their results. While a node keeps failing, a search runs in the background, and updates its addresses.
import {stat} from "node:fs/promises";
import {type Endpoint, formatEndpoint, loadConfig, type NodeConfig, origins, toEndpoint} from "../base/config.js";
import {type Context, now} from "../base/context.js";
import type {HelloResult, StatusResult} from "../gen/mcomp_pb.js";
import {isSameEndpoint, type NodeEndpoints, NodeTable, parseNodeConfig} from "./endpoints.js";
import {compareProcesses, identify} from "./identify.js";

const FIRST_SEARCH_MS = 1000;
const SEARCH_PAUSE_MS = 2000;
const PROCESSES_PER_SEARCH = 3;

function seedsOf({config}: Context): readonly Endpoint[] | undefined {
    return origins.get(config)?.seeds;
}

function mayQueryGrid(context: Context): boolean {
    return context.isKnown && (seedsOf(context) !== undefined || context.nodes.firstHash !== 0);
}

/** One search for a node. The methods that try something return true if they have changed an address. */
class Search {
    private readonly endpoints: NodeEndpoints;
    private readonly afterMismatch: boolean;
    /** The network for which a process has reported addresses. */
    private network: "unknown" | "ours" | "other" = "unknown";

    constructor(
        private readonly context: Context,
        private readonly node: number,
    ) {
        this.endpoints = context.nodes.listed[node]!;
        this.afterMismatch = this.endpoints.mismatch !== "none";
    }

    async run(): Promise<void> {
        const {endpoints} = this;
        const hasMoved =
            (await this.tryFile().catch(() => false)) || // the file may be gone, or half written
            (mayQueryGrid(this.context) && ((await this.tryProcesses()) || (await this.trySeeds())));
        if (hasMoved) endpoints.mismatch = "none";
        else if (this.afterMismatch && !(await this.mayFailOver()) && endpoints.mismatch === "suspected")
            endpoints.mismatch = "confirmed";
    }

    /** Returns true if exactly one of the node's two addresses is right. That process may be about to take over. */
    private async mayFailOver(): Promise<boolean> {
        const [home, second] = this.endpoints.all;
        return second !== undefined && (await this.leadsTo(home, 0)) !== (await this.leadsTo(second, 1));
    }

    private async leadsTo(address: Endpoint | undefined, side: number): Promise<boolean> {
        const status = await identify(this.context, address);
        return status?.node === this.node && Number(status.secondProcess) === side;
    }

    /** Gives a process a new address if it responds there, unless its current one works. */
    private async tryAddress(side: number, address?: Endpoint, snapshot?: Endpoint): Promise<boolean> {
        const current = this.endpoints.all[side];
        if (!address || isSameEndpoint(address, current) || !(await this.leadsTo(address, side))) return false;
        if (!this.afterMismatch && (await this.leadsTo(current, side))) return false;
        if (current) this.endpoints.movedFrom = current;
        this.context.nodes.move(this.node, side, address, snapshot);
        return true;
    }

    private async tryAddresses(node: NodeConfig | undefined): Promise<boolean> {
        const hasHomeMoved = await this.tryAddress(0, node?.address, node?.snapshotAddress);
        return (await this.tryAddress(1, node?.secondAddress, node?.secondSnapshotAddress)) || hasHomeMoved;
    }

    private async tryFile(): Promise<boolean> {
        const path = origins.get(this.context.config)?.path;
        if (path === undefined || !(await stat(path)).isFile()) return false;
        return this.tryAddresses(new NodeTable(await loadConfig(path)).listed[this.node]?.config);
    }

    /** Tries the addresses that a process has reported. A file overrides them until the grid's addresses change. */
    private async tryReport(address: Endpoint, status: StatusResult): Promise<boolean> {
        const {context} = this,
            {location} = status;
        const isOverridden = !seedsOf(context) && location?.addressesHash === context.nodes.firstHash;
        if (!location || this.network !== "unknown" || isOverridden) return false;
        this.network =
            (await compareProcesses(context, address, status, location.ownAddress)) === "same" ? "ours" : "other";
        return this.network === "ours" && this.tryAddresses(location.addresses && parseNodeConfig(location.addresses));
    }

    /** Queries known processes in rotation, until one responds. */
    private async tryProcesses(): Promise<boolean> {
        const {nodes} = this.context;
        for (let i = 0; i < Math.min(PROCESSES_PER_SEARCH, nodes.count); i++) {
            const turn = nodes.rotation++,
                {all} = nodes.listed[(this.node + 1 + turn) % nodes.count]!;
            const address = all[Math.floor(turn / nodes.count) % all.length]!;
            const status = await identify(this.context, address, this.node);
            if (status) return this.tryReport(address, status);
        }
        return false;
    }

    private async trySeeds(): Promise<boolean> {
        const inUse = this.context.nodes.listed.flatMap(({all}) => all);
        for (const seed of seedsOf(this.context) ?? []) {
            if (this.network === "ours" && inUse.some((address) => isSameEndpoint(address, seed))) continue;
            const status = await identify(this.context, seed, this.node);
            if (status && (await this.tryReport(seed, status))) return true;
            if (status?.node === this.node && (await this.tryAddress(Number(status.secondProcess), seed))) return true;
        }
        return false;
    }
}

/** Records that a node has accepted Hello, and adds its second process if that was unknown. */
export function recordSuccess({nodes, isKnown}: Context, node: number, hello: HelloResult): void {
    const endpoints = nodes.listed[node]!;
    nodes.firstHash ||= hello.addressesHash;
    endpoints.wasReached = true;
    endpoints.searchAt = endpoints.movedFrom = undefined;
    endpoints.mismatch = "none";
    const second = isKnown && hello.addressesHash && !endpoints.isPair && toEndpoint(hello.secondAddress);
    if (second && isSameEndpoint(toEndpoint(hello.address), endpoints.all[0])) nodes.move(node, 1, second);
}

/** Records a failed attempt to connect, and starts a search if one is due. */
export function recordFailure(context: Context, node: number): void {
    const {nodes} = context,
        endpoints = nodes.listed[node]!;
    const mayBeOutdated = seedsOf(context) !== undefined && !endpoints.wasReached && !endpoints.isPair;
    endpoints.searchAt ??= now() + (mayBeOutdated ? 0 : FIRST_SEARCH_MS);
    if (!context.isKnown || nodes.isSearching || now() < endpoints.searchAt) return;
    nodes.isSearching = true;
    const finish = () => {
        nodes.isSearching = false;
        endpoints.searchAt &&= now() + SEARCH_PAUSE_MS;
    };
    new Search(context, node).run().then(finish, finish); // it rejects if a reported address is malformed
}

/** Records that something other than the node responded. Returns true if the caller should count this as a failed
 *  attempt and retry, and false if no search can help. */
export function recordMismatch(context: Context, node: number): boolean {
    const endpoints = context.nodes.listed[node]!;
    if (!mayQueryGrid(context) && !(context.isKnown && endpoints.isPair)) return false;
    if (endpoints.mismatch === "none") {
        endpoints.mismatch = "suspected";
        endpoints.searchAt = now();
    }
    recordFailure(context, node);
    return endpoints.mismatch === "suspected";
}

/** Returns the end of an unreachable node's error: its previous address, or the setting to check. */
export function findRemedy(context: Context, node: number): string {
    const {wasReached, hasResponded, movedFrom} = context.nodes.listed[node]!;
    if (movedFrom) return `; attempts failed at ${formatEndpoint(movedFrom)}, from which the node has moved`;
    if (wasReached || hasResponded || !mayQueryGrid(context)) return "";
    return seedsOf(context)
        ? "; if the node is running, check its address; a client in another network needs its outside_address"
        : "; if the node is running, check its address in this client's mcomp.cfg, or set MCOMP_URL to an outside address";
}
