// SPDX-License-Identifier: Apache-2.0
// The network addresses of a node's server processes. All connections of a grid share this state.
import {lookup} from "node:dns/promises";
import {isIP} from "node:net";
import {type Endpoint, type GridConfig, type NodeConfig, toEndpoint} from "../base/config.js";
import {McompError} from "../base/errors.js";

/** Errors: McompError INVALID_ARGUMENT. */
export function parseEndpoint(address: string): Endpoint {
    const endpoint = toEndpoint(address);
    if (!endpoint)
        throw new McompError({
            status: "INVALID_ARGUMENT",
            text: `${JSON.stringify(address)} is no address of a node: write HOST:PORT, as in 192.0.2.1:7100`,
        });
    return endpoint;
}

/** Like parseEndpoint(), for an address that may be empty. */
export function parseOptional(address: string | undefined): Endpoint | undefined {
    return address ? parseEndpoint(address) : undefined;
}

/** Parses the addresses that a server reports for a node. Errors: McompError INVALID_ARGUMENT. */
export function parseNodeConfig(reported: {address: string} & Partial<Record<keyof NodeConfig, string>>): NodeConfig {
    return {
        address: parseEndpoint(reported.address),
        snapshotAddress: parseOptional(reported.snapshotAddress),
        secondAddress: parseOptional(reported.secondAddress),
        secondSnapshotAddress: parseOptional(reported.secondSnapshotAddress),
    };
}

export function isSameEndpoint(a: Endpoint | undefined, b: Endpoint | undefined): boolean {
    return a?.host === b?.host && a?.port === b?.port;
}

/** A name with cached addresses is resolved at most this often. */
const FRESH_MS = 1000;
/** How long a connection waits for that lookup. */
const REFRESH_MS = 200;

const runningLookups = new Map<string, Promise<string[]>>();

/** Resolves a host name. Callers share a running lookup, since one that hangs occupies a thread of libuv's small pool. */
function lookUpHost(host: string): Promise<string[]> {
    const result =
        runningLookups.get(host) ??
        lookup(host, {all: true})
            .then((found) => found.map((entry) => entry.address))
            .finally(() => runningLookups.delete(host));
    runningLookups.set(host, result);
    return result;
}

/** The endpoints of one node. A replicated node has two processes: either may be the primary, and the other one rejects
 *  requests. */
export class NodeEndpoints {
    all: readonly Endpoint[];
    /** Index of the process that is believed to be the primary. */
    serving = 0;
    /** True once the node has accepted Hello. */
    wasReached = false;
    /** The previous address, until the node is reached again. */
    movedFrom: Endpoint | undefined;
    /** The earliest time of the next search (locator.ts), or undefined while the node works. */
    searchAt: number | undefined;
    /** Whether something other than the node has responded, and whether a search has failed since. */
    mismatch: "none" | "suspected" | "confirmed" = "none";
    /** Cached DNS results for each endpoint. */
    private readonly resolved = new WeakMap<Endpoint, readonly string[]>();
    /** The latest refresh of each cached result. `wait` resolves with the lookup, or after REFRESH_MS. */
    private readonly refreshes = new WeakMap<Endpoint, {wait: Promise<void>; nextAt: number}>();
    /** For each endpoint, whether the last connection attempt failed. */
    private readonly unreachable: boolean[] = [];

    constructor(public config: NodeConfig) {
        this.all = [config.address, ...(config.secondAddress ? [config.secondAddress] : [])];
    }

    get isPair(): boolean {
        return this.all.length > 1;
    }

    /** Resolves an endpoint's host name to IP addresses. A replicated node soon settles for the cached result, because
     *  the name server may have failed together with the other process. */
    async resolve(index: number): Promise<readonly string[]> {
        const endpoint = this.all[index]!;
        if (this.isPair && this.resolved.has(endpoint)) {
            if (!isIP(endpoint.host)) await this.refresh(endpoint);
            return this.resolved.get(endpoint)!;
        }
        try {
            return await this.lookUp(endpoint);
        } catch (error) {
            this.unreachable[index] = true;
            throw error;
        }
    }

    private async lookUp(endpoint: Endpoint): Promise<readonly string[]> {
        const found = await lookUpHost(endpoint.host);
        this.resolved.set(endpoint, found);
        return found;
    }

    /** Resolves a cached name again, since its process may have restarted with another address. Never rejects. */
    private refresh(endpoint: Endpoint): Promise<void> {
        const last = this.refreshes.get(endpoint);
        if (last && performance.now() < last.nextAt) return last.wait;
        const wait = new Promise<void>((resolve) => {
            const timer = setTimeout(resolve, REFRESH_MS);
            void Promise.allSettled([this.lookUp(endpoint)]).then(() => {
                this.refreshes.set(endpoint, {wait, nextAt: performance.now() + FRESH_MS});
                clearTimeout(timer);
                resolve();
            });
        });
        this.refreshes.set(endpoint, {wait, nextAt: Infinity});
        return wait;
    }

    /** True if the last attempt reached one of the processes. */
    get hasResponded(): boolean {
        return this.unreachable.includes(false);
    }

    /** Records the result of a connection attempt. */
    recordAttempt(index: number, isReachable: boolean): void {
        this.unreachable[index] = !isReachable;
    }
}

/** A process that has accepted Hello. */
export interface Member {
    readonly node: number;
    readonly segmentId: bigint;
    readonly address: Endpoint;
}

/** The nodes of a grid, as far as they are known. The table only grows. */
export class NodeTable {
    /** The nodes whose addresses are known: the initial ones, and added ones whether or not they have joined. */
    readonly listed: NodeEndpoints[];
    /** The number of nodes that are known to have joined. */
    count: number;
    /** The end of the valid addresses: those of all listed nodes. */
    addressLimit = 0n;
    /** The number of times that an address has changed. */
    moves = 0;
    /** The first HelloResult.addresses_hash other than 0. This and the next two fields belong to locator.ts. */
    firstHash = 0;
    /** Selects the next process to query. */
    rotation = 0;
    isSearching = false;
    /** The nodes that grid_check.ts has admitted, and the addresses_hash of the last one. */
    readonly admitted = new Map<number, Member>();
    admittedHash = 0;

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

    /** Changes the address of a home (0) or second (1) process, and of its snapshot process if that is given. */
    move(node: number, side: number, address: Endpoint, snapshot?: Endpoint): void {
        const endpoints = this.listed[node]!,
            {config, all} = endpoints;
        endpoints.config = side
            ? {...config, secondAddress: address, secondSnapshotAddress: snapshot ?? config.secondSnapshotAddress}
            : {...config, address, snapshotAddress: snapshot ?? config.snapshotAddress};
        endpoints.all = side ? [all[0]!, address] : [address, ...all.slice(1)];
        this.moves++;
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
