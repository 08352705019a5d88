// SPDX-License-Identifier: Apache-2.0
// Finds, creates and grows the regions that store a dictionary, queue or log. Each structure has one region, except for a dictionary that spans several nodes.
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
import {numberOfPart, owningDictionary, partOf, regionOfPart} from "./parts.js";

const LENGTH_MIN = 1n << 20n, BLOCK_BYTES = 1n << 16n;

export type ResultKind = NonNullable<Response["result"]["case"]>;

interface DictSpec {
    readonly cache: boolean;
    readonly parts?: number;
}

/** The type and options of a structure to create. */
export type StructureSpec = {readonly dict: DictSpec} | {readonly jobs: {readonly attempts: number}} | {readonly log: object};

/** The services of a Grid that a structure uses. */
export interface GridAccess {
    readonly grid: Grid;
    readonly context: Context;
    readonly defaultMs: number;
    readonly request: (node: number, op: Op, kind: ResultKind, options: CallOptions) => Promise<object>;
    /** Throws CANCELLED if the grid is closed. */
    checkOpen(): void;
}

/** The location of one open part of a structure. */
export interface PartLocation {
    /** Name of the backing region. */
    readonly region: string;
    readonly node: number;
    readonly part: Part;
}

interface OpenedPart {
    readonly info: RegionInfo;
    readonly location: PartLocation;
    readonly result: OpenPartResult;
}

/** The regions of one structure. They are opened, or created, on first use. */
export abstract class BackingRegions {
    private readonly length: bigint | undefined;
    private locations: readonly PartLocation[] = [];
    private opening: {readonly timeoutMs: number | undefined; readonly done: Promise<unknown>} | undefined;

    /** `region` is the name of the first region. `size` (in bytes) and `nodes` apply only when the structure is created. The default size depends on the free
     *  memory. */
    constructor(protected readonly access: GridAccess, readonly name: string, readonly region: string, size: Integer | undefined,
        private readonly spec: StructureSpec, private readonly nodes = 1) {
        this.length = size === undefined ? undefined : toBigInt(size, "size");
        if (this.length !== undefined && this.length < LENGTH_MIN)
            throw fail("INVALID_ARGUMENT", `${this.length} bytes are too few for ${name}: use 1 MiB or more`);
    }

    /** Returns true if the structure was opened on a grid with the same name and node addresses as this context. */
    belongsTo({config: ours}: Context): boolean {
        const theirs = this.access.context.config;
        return theirs === ours || (theirs.grid === ours.grid && theirs.nodes.length === ours.nodes.length
            && theirs.nodes.every(({host, port}, i) => host === ours.nodes[i]!.host && port === ours.nodes[i]!.port));
    }

    /** Throws FAILED_PRECONDITION if the region holds a different kind of structure. */
    protected abstract checkKind(found: OpenPartResult): void;

    // ---- one region ----

    /** Sends OpenPart to the part's node. Errors: UNIMPLEMENTED, with advice to upgrade, if the server is too old. */
    private async openPart(part: Part, params: {readonly count?: boolean} & Partial<StructureSpec>, options: CallOptions): Promise<OpenPartResult> {
        const node = nodeOf(this.access.context, part.address);
        try {
            return await this.access.request(node, {case: "openPart", value: {part, ...params}}, "openPart", options) as OpenPartResult;
        } catch (cause) {
            if (!hasStatus(cause, "UNIMPLEMENTED"))
                throw cause;
            throw new McompError({status: "UNIMPLEMENTED", node, cause,
                text: `the server of node ${node} is of an earlier release, which has no dictionaries, queues and logs: upgrade it`});
        }
    }

    /** Checks that the node supports structures, before a region is created on it. Errors: UNIMPLEMENTED. */
    private async checkSupport(node: number, options: CallOptions): Promise<void> {
        const address = BigInt(node) * this.access.context.segmentSize;
        try {
            await this.openPart(create(PartSchema, {address, length: LENGTH_MIN}), {}, options);
        } catch (error) {
            if (hasStatus(error, "UNIMPLEMENTED"))
                throw error;
        } // any other error shows that the node understands the request
    }

    /** Opens a part's region, creating it if necessary. Errors: NOT_FOUND if part 0 was dropped. */
    private async openRegion(part: number, first: OpenedPart | undefined, options: CallOptions): Promise<Region> {
        const {grid, context} = this.access, name = regionOfPart(this.region, part), parts = BigInt(first?.result.dict?.options?.parts ?? this.nodes);
        const partLength = this.length === undefined || parts === 1n ? this.length : roundUp((this.length + parts - 1n) / parts, BLOCK_BYTES);
        const region = await grid.region(name, options).catch((error: unknown) => {
            if (!hasStatus(error, "NOT_FOUND"))
                throw error;
            return grid.createOnOneNode(name, {length: partLength && partLength < LENGTH_MIN ? LENGTH_MIN : partLength, nodeOffset: part, parent: first?.info,
                check: (node) => this.checkSupport(node, options)}, options);
        });
        const {address, length} = region.info;
        if (nodeOf(context, address) !== nodeOf(context, address + length - 1n))
            throw fail("FAILED_PRECONDITION", `the region ${name} extends to a second node, and it has to be on one: save the region to a file, drop `
                + "it, create it again with --node, and load the file");
        return region;
    }

    /** Returns true if the region was dropped, replaced or resized since this info was read. */
    private async hasChanged({name, id, createdNs, length}: RegionInfo, options: CallOptions): Promise<boolean> {
        const current = (await this.access.grid.regions(options)).find((other) => other.name === name);
        return current?.id !== id || current.createdNs !== createdNs || current.length !== length;
    }

    /** Returns the id and options with which to create a missing part 0. If its node lost its memory, the other parts, whose regions are newer, still belong to
     *  the dictionary. Part 0 then gets their id and part count. */
    private async recoverSpec(first: RegionInfo, spec: DictSpec, options: CallOptions): Promise<{id: bigint; dict: DictSpec}> {
        const existing = await this.access.grid.regions(options), firstExists = existing.some(({name, id}) => name === first.name && id === first.id);
        const later = existing.filter((other) => firstExists && owningDictionary(other) === first.name && other.id > first.id);
        const parts = later.length > 0 ? 1 + Math.max(...later.map(({name}) => numberOfPart(name))) : spec.parts;
        for (const {address, length} of later) {
            try {
                const {id, dict} = await this.openPart(create(PartSchema, {address, length}), {}, options);
                return {id, dict: {cache: dict?.options?.cache ?? false, parts: parts!}};
            } catch (error) {
                if (!hasStatus(error, "NOT_FOUND")) // NOT_FOUND means that this part was lost too
                    throw error;
            }
        }
        return {id: 0n, dict: parts === undefined ? spec : {...spec, parts}};
    }

    /** Opens or creates a part. Returns undefined if another client changed it concurrently; the caller must then start over. */
    private async open(part: number, first: OpenedPart | undefined, count: boolean, options: CallOptions): Promise<OpenedPart | undefined> {
        const spec: StructureSpec = first ? {dict: {cache: first.result.dict!.options!.cache}} : this.spec;
        let info: RegionInfo | undefined;
        try {
            const region = await this.openRegion(part, first, options), regionInfo = info = region.info, {address, length, name} = regionInfo;
            // The region's epoch keeps the node from opening or creating a structure in memory that now belongs to another region.
            const openWithId = (id: bigint, params: Partial<StructureSpec>) => region.runTransaction([{address, length: Number(length)}], options,
                (callOptions) => this.openPart(create(PartSchema, {address, length, id}), {count, ...params}, callOptions));
            const expectedId = first?.result.id ?? 0n, result = await openWithId(expectedId, {}).catch(async (error: unknown) => {
                if (!hasStatus(error, "NOT_FOUND"))
                    throw error;
                if (first || !("dict" in spec))
                    return openWithId(expectedId, spec);
                const {id, dict} = await this.recoverSpec(regionInfo, spec.dict, options);
                return openWithId(id, {dict});
            });
            const location = {region: name, node: nodeOf(this.access.context, address), part: create(PartSchema, {address, length, id: result.id})};
            return {info, result, location};
        } catch (error) {
            if (info && hasStatus(error, "OUT_OF_RANGE") && await this.hasChanged(info, options)) // a restore has shrunk the region
                return undefined;
            if (!hasStatus(error, "NOT_FOUND"))
                throw error;
            if (!info || await this.hasChanged(info, options) || (first && await this.hasChanged(first.info, options)))
                return undefined;
            throw first ? fail("FAILED_PRECONDITION", `the region ${info.name} is left from an earlier dictionary ${this.name}: run 'mcomp region drop `
                + `${this.region}', which drops this one, too`) : error;
        }
    }

    // ---- all regions ----

    /** Opens or creates all parts, and returns the nodes' responses. If `count` is set, the nodes also count the contents. */
    protected async openAll(options: CallOptions, count = false): Promise<[OpenPartResult, ...OpenPartResult[]]> {
        for (;;) {
            const first = await this.open(0, undefined, count, options), later: OpenedPart[] = [];
            if (!first)
                continue;
            this.checkKind(first.result);
            const parts = first.result.dict?.options?.parts ?? 1;
            for (let part = 1, opened; part < parts && (opened = await this.open(part, first, count, options)); part++)
                later.push(opened);
            if (later.length < parts - 1)
                continue;
            this.locations = [first.location, ...later.map(({location: partLocation}) => partLocation)];
            return [first.result, ...later.map(({result}) => result)];
        }
    }

    /** Returns the cached location of a key or part number. Returns undefined if the structure is not open yet, or has no such part. */
    protected cachedLocation(keyOrPart: Uint8Array | number): PartLocation | undefined {
        const {locations} = this;
        return locations[typeof keyOrPart === "number" ? keyOrPart : partOf(keyOrPart, locations.length)];
    }

    /** Returns the location of a key or part number, opening the structure if necessary. */
    async locate(keyOrPart: Uint8Array | 0, options: CallOptions): Promise<PartLocation>;
    async locate(keyOrPart: Uint8Array | number, options: CallOptions): Promise<PartLocation | undefined>;
    async locate(keyOrPart: Uint8Array | number, options: CallOptions): Promise<PartLocation | undefined> {
        while (this.locations.length === 0)
            await this.openShared(options);
        return this.cachedLocation(keyOrPart);
    }

    /** Opens the structure. Concurrent calls that have the same timeout and no signal share one attempt. */
    private openShared(options: CallOptions): Promise<unknown> {
        const {timeoutMs, signal} = options;
        if (signal)
            return this.openAll(options);
        if (this.opening?.timeoutMs !== timeoutMs || !this.opening) {
            const opening = this.opening = {timeoutMs, done: this.openAll(options).finally(() => {
                if (this.opening === opening)
                    this.opening = undefined;
            })};
        }
        return this.opening.done;
    }

    /** Drops the cached locations, because this one is stale or its part was full. */
    invalidate(location: PartLocation): void {
        if (this.locations.includes(location))
            this.locations = [];
    }

    /** Grows a region by half, unless another client has already grown it. */
    async grow({region, part: {length}}: PartLocation, options: CallOptions): Promise<void> {
        try {
            await this.access.grid.growRegion(region, (length * 3n / 2n + BLOCK_BYTES - 1n) / BLOCK_BYTES * BLOCK_BYTES, options);
        } catch (cause) {
            const existing = (await this.access.grid.regions(options)).find((other) => other.name === region);
            if (existing?.length !== length)
                return;
            if (!hasStatus(cause, "RESOURCE_EXHAUSTED"))
                throw cause;
            throw new McompError({status: "RESOURCE_EXHAUSTED", cause,
                text: `${this.name} is full, and its region ${region} of ${length} bytes cannot grow: ${cause.message}`});
        }
    }
}
