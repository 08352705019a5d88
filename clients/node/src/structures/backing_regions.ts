// SPDX-License-Identifier: Apache-2.0
// Where a dictionary, a queue or a log is: its regions are found, made, and made longer. All have one, except for dictionaries on several nodes.
import {create} from "@bufbuild/protobuf";
import type {Context} from "../base/context.js";
import {fail, hasStatus, McompError} from "../base/errors.js";
import {type Integer, nodeOf, roundUp, toBigInt} from "../base/split.js";
import type {CallOptions} from "../conn/call.js";
import {type OpenPartResult, type Part, PartSchema, type Response} from "../gen/mcomp_pb.js";
import type {Grid} from "../grid.js";
import type {RegionInfo} from "../regions/directory.js";
import type {Region} from "../regions/region.js";
import type {Op} from "../wire/frame.js";
import {numberOfPart, partOf, regionOfPart, wholeOf} from "./parts.js";

const LENGTH_LEAST = 1n << 20n, BLOCK_BYTES = 1n << 16n;

export type Kind = NonNullable<Response["result"]["case"]>;

interface DictMade {
    readonly cache: boolean;
    readonly parts?: number;
}

/** What a new one is made as. */
export type Made = {readonly dict: DictMade} | {readonly jobs: {readonly attempts: number}} | {readonly log: object};

/** What a structure needs of its grid. */
export interface Access {
    readonly grid: Grid;
    readonly context: Context;
    readonly defaultMs: number;
    readonly ask: (node: number, op: Op, kind: Kind, options: CallOptions) => Promise<object>;
    /** Errors: CANCELLED. */
    checkOpen(): void;
}

/** A region that was opened. */
export interface Spot {
    /** Its name. */
    readonly region: string;
    readonly node: number;
    readonly part: Part;
}

interface Opened {
    readonly info: RegionInfo;
    readonly spot: Spot;
    readonly result: OpenPartResult;
}

/** It is found, or made, when it is first used. */
export abstract class Home {
    private readonly length: bigint | undefined;
    private spots: readonly Spot[] = [];
    private search: {readonly timeoutMs: number | undefined; readonly end: Promise<unknown>} | undefined;

    /** region: the name of the first one. size: bytes of a new one; undefined: chosen by the free memory. nodes: that a new one is on. */
    constructor(protected readonly access: Access, readonly name: string, readonly region: string, size: Integer | undefined, private readonly made: Made,
        private readonly nodes = 1) {
        this.length = size === undefined ? undefined : toBigInt(size, "size");
        if (this.length !== undefined && this.length < LENGTH_LEAST)
            throw fail("INVALID_ARGUMENT", `${this.length} bytes are too few for ${name}: use 1 MiB or more`);
    }

    /** Returns true if it was opened with a Grid that has the same name and node addresses as this context. */
    belongsTo({config: ours}: Context): boolean {
        const theirs = this.access.context.config;
        return theirs === ours || (theirs.grid === ours.grid && theirs.nodes.length === ours.nodes.length
            && theirs.nodes.every(({host, port}, i) => host === ours.nodes[i]!.host && port === ours.nodes[i]!.port));
    }

    /** Errors: FAILED_PRECONDITION if something else is there. */
    protected abstract check(found: OpenPartResult): void;

    // ---- one region ----

    /** Errors: UNIMPLEMENTED, with the remedy, if the server is of an earlier release. */
    private async openPart(part: Part, how: {readonly count?: boolean} & Partial<Made>, options: CallOptions): Promise<OpenPartResult> {
        const node = nodeOf(this.access.context, part.address);
        try {
            return await this.access.ask(node, {case: "openPart", value: {part, ...how}}, "openPart", options) as OpenPartResult;
        } catch (cause) {
            if (!hasStatus(cause, "UNIMPLEMENTED"))
                throw cause;
            throw new McompError({status: "UNIMPLEMENTED", node, cause,
                text: `the server of node ${node} is of an earlier release, which has no dictionaries, queues and logs: upgrade it`});
        }
    }

    /** Before a region is made there. Errors: as openPart(). */
    private async checkRelease(node: number, options: CallOptions): Promise<void> {
        const address = BigInt(node) * this.access.context.segmentSize;
        try {
            await this.openPart(create(PartSchema, {address, length: LENGTH_LEAST}), {}, options);
        } catch (error) {
            if (hasStatus(error, "UNIMPLEMENTED"))
                throw error;
        } // whatever else it says of these bytes, it knows the question
    }

    /** The region of a part, which may be new. Errors: NOT_FOUND: part 0 was dropped. */
    private async findRegion(part: number, first: Opened | undefined, options: CallOptions): Promise<Region> {
        const {grid, context} = this.access, name = regionOfPart(this.region, part), parts = BigInt(first?.result.dict?.options?.parts ?? this.nodes);
        const each = this.length === undefined || parts === 1n ? this.length : roundUp((this.length + parts - 1n) / parts, BLOCK_BYTES);
        const region = await grid.region(name, options).catch((error: unknown) => {
            if (!hasStatus(error, "NOT_FOUND"))
                throw error;
            return grid.createOnOneNode(name, {length: each && each < LENGTH_LEAST ? LENGTH_LEAST : each, skip: part, beside: first?.info,
                check: (node) => this.checkRelease(node, options)}, options);
        });
        const {address, length} = region.info;
        if (nodeOf(context, address) !== nodeOf(context, address + length - 1n))
            throw fail("FAILED_PRECONDITION", `the region ${name} extends to a second node, and it has to be on one: save the region to a file, drop `
                + "it, create it again with --node, and load the file");
        return region;
    }

    /** It is not what it was when it was found: it was dropped, or is longer. */
    private async hasChanged({name, id, createdNs, length}: RegionInfo, options: CallOptions): Promise<boolean> {
        const now = (await this.access.grid.regions(options)).find((one) => one.name === name);
        return now?.id !== id || now.createdNs !== createdNs || now.length !== length;
    }

    /** How to make part 0, which is not there. If its node has lost its memory, the other parts, whose regions are younger, still belong to the dictionary: it
     *  gets their id, and is one of so many. */
    private async findRest(first: RegionInfo, made: DictMade, options: CallOptions): Promise<{id: bigint; dict: DictMade}> {
        const there = await this.access.grid.regions(options), isThere = there.some(({name, id}) => name === first.name && id === first.id);
        const later = there.filter((one) => isThere && wholeOf(one) === first.name && one.id > first.id);
        const parts = later.length > 0 ? 1 + Math.max(...later.map(({name}) => numberOfPart(name))) : made.parts;
        for (const {address, length} of later) {
            try {
                const {id, dict} = await this.openPart(create(PartSchema, {address, length}), {}, options);
                return {id, dict: {cache: dict?.options?.cache ?? false, parts: parts!}};
            } catch (error) {
                if (!hasStatus(error, "NOT_FOUND")) // else it was lost, too
                    throw error;
            }
        }
        return {id: 0n, dict: parts === undefined ? made : {...made, parts}};
    }

    /** Open a part, or make it. undefined: another program has changed it meanwhile, so begin anew. */
    private async open(part: number, first: Opened | undefined, count: boolean, options: CallOptions): Promise<Opened | undefined> {
        const made: Made = first ? {dict: {cache: first.result.dict!.options!.cache}} : this.made;
        let info: RegionInfo | undefined;
        try {
            const region = await this.findRegion(part, first, options), seen = info = region.info, {address, length, name} = seen;
            // With the region's epoch, the node neither opens nor makes a structure in bytes that belong to another region by now.
            const ask = (id: bigint, how: Partial<Made>) => region.change([{address, length: Number(length)}], options,
                (within) => this.openPart(create(PartSchema, {address, length, id}), {count, ...how}, within));
            const wanted = first?.result.id ?? 0n, result = await ask(wanted, {}).catch(async (error: unknown) => {
                if (!hasStatus(error, "NOT_FOUND"))
                    throw error;
                if (first || !("dict" in made))
                    return ask(wanted, made);
                const {id, dict} = await this.findRest(seen, made.dict, options);
                return ask(id, {dict});
            });
            return {info, result, spot: {region: name, node: nodeOf(this.access.context, address), part: create(PartSchema, {address, length, id: result.id})}};
        } catch (error) {
            if (info && hasStatus(error, "OUT_OF_RANGE") && await this.hasChanged(info, options)) // a restore has made it shorter
                return undefined;
            if (!hasStatus(error, "NOT_FOUND"))
                throw error;
            if (!info || await this.hasChanged(info, options) || (first && await this.hasChanged(first.info, options)))
                return undefined;
            throw first ? fail("FAILED_PRECONDITION", `the region ${info.name} is left from an earlier dictionary ${this.name}: run 'mcomp region drop `
                + `${this.region}', which drops this one, too`) : error;
        }
    }

    // ---- all ----

    /** Find or make it. count: also count what it holds. Returns what its nodes say. */
    protected async find(options: CallOptions, count = false): Promise<[OpenPartResult, ...OpenPartResult[]]> {
        for (;;) {
            const first = await this.open(0, undefined, count, options), later: Opened[] = [];
            if (!first)
                continue;
            this.check(first.result);
            const parts = first.result.dict?.options?.parts ?? 1;
            for (let part = 1, opened; part < parts && (opened = await this.open(part, first, count, options)); part++)
                later.push(opened);
            if (later.length < parts - 1)
                continue;
            this.spots = [first.spot, ...later.map(({spot}) => spot)];
            return [first.result, ...later.map(({result}) => result)];
        }
    }

    /** Where a key is, or a part of this number, as far as is known; undefined: it has to be found, or there is no such part. */
    protected known(which: Uint8Array | number): Spot | undefined {
        const {spots} = this;
        return spots[typeof which === "number" ? which : partOf(which, spots.length)];
    }

    /** The same; it is found if need be. */
    async locate(which: Uint8Array | 0, options: CallOptions): Promise<Spot>;
    async locate(which: Uint8Array | number, options: CallOptions): Promise<Spot | undefined>;
    async locate(which: Uint8Array | number, options: CallOptions): Promise<Spot | undefined> {
        while (this.spots.length === 0)
            await this.findTogether(options);
        return this.known(which);
    }

    /** Many calls may begin before it is found. Those that wait equally long look for it once. */
    private findTogether(options: CallOptions): Promise<unknown> {
        const {timeoutMs, signal} = options;
        if (signal)
            return this.find(options);
        if (this.search?.timeoutMs !== timeoutMs || !this.search) {
            const search = this.search = {timeoutMs, end: this.find(options).finally(() => {
                if (this.search === search)
                    this.search = undefined;
            })};
        }
        return this.search.end;
    }

    /** It is not there any more, or it was full. */
    forget(spot: Spot): void {
        if (this.spots.includes(spot))
            this.spots = [];
    }

    /** Make a region longer by half, unless another program has done so. */
    async grow({region, part: {length}}: Spot, options: CallOptions): Promise<void> {
        try {
            await this.access.grid.growRegion(region, (length * 3n / 2n + BLOCK_BYTES - 1n) / BLOCK_BYTES * BLOCK_BYTES, options);
        } catch (cause) {
            const there = (await this.access.grid.regions(options)).find((one) => one.name === region);
            if (there?.length !== length)
                return;
            if (!hasStatus(cause, "RESOURCE_EXHAUSTED"))
                throw cause;
            throw new McompError({status: "RESOURCE_EXHAUSTED", cause,
                text: `${this.name} is full, and its region ${region} of ${length} bytes cannot grow: ${cause.message}`});
        }
    }
}
