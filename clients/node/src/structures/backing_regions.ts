// SPDX-License-Identifier: Apache-2.0
// Caches where the parts of a dictionary, queue or log are. Each structure has one region, except for a dictionary that
// is split or spans several nodes.
import {checkName} from "../base/arguments.js";
import type {Context} from "../base/context.js";
import {crc32} from "../base/crc32.js";
import {fail, McompError} from "../base/errors.js";
import {type Integer, roundUp, toBigInt} from "../base/split.js";
import {findRefusal} from "../base/strict_names.js";
import {warnOnce} from "../base/warnings.js";
import type {CallOptions} from "../conn/call.js";
import {Retries, withExplicitDeadline} from "../conn/retries.js";
import {shareWork} from "../conn/shared_work.js";
import type {OpenPartResult} from "../gen/mcomp_pb.js";
import {type Entry, hasEntry, shownName} from "../regions/directory.js";
import type {GridAccess, StructureSpec} from "./access.js";
import {type Opened, Opener, type PartLocation} from "./opener.js";
import {findPart} from "./parts.js";
import {BLOCK_BYTES, givenLength, growRegion, LENGTH_MIN} from "./placement.js";

const LAYOUTS_MAX = 4096; // per grid

/** For each grid, the parts of the structures that it has opened, the oldest first. New handles start with these; the
 *  nodes refuse requests for parts that are out of date. */
const layouts = new WeakMap<Context, Map<string, readonly PartLocation[]>>();

/** The regions of one structure. They are opened, or created, on first use. */
export abstract class BackingRegions {
    readonly spec: StructureSpec;
    /** Why the name is refused, or undefined. The first use of the structure reports it. */
    readonly nameRefusal: string | undefined;
    /** The key in `layouts`: the name, and all options that opening checks. */
    private readonly layoutKey: string;
    private locations: readonly PartLocation[];
    /** The first hashes of the parts on which a request has failed since they were last opened. */
    private readonly suspects = new Set<number>();

    /** `region` is the name of the first region. `size` (in bytes) and `options` apply only when the structure is
     *  created. `checkedOption` is the value, if the program gave one, that checkKind() compares. */
    constructor(
        readonly access: GridAccess,
        readonly name: string,
        readonly region: string,
        size: Integer | undefined,
        options: StructureSpec["options"],
        checkedOption?: number,
    ) {
        const kind = options.jobs ? "queue" : options.log ? "log" : "dictionary";
        if (name !== "" || access.context.strictNames) checkName(`the name of a ${kind}`, name);
        const length = size === undefined ? undefined : toBigInt(size, "size");
        if (length !== undefined && length < LENGTH_MIN)
            throw fail("INVALID_ARGUMENT", `${length} bytes are too few for ${name}: use 1 MiB or more`);
        this.spec = {name, region: shownName(region), length, options};
        this.nameRefusal = findRefusal(access.context, region, "structure");
        this.layoutKey = `${length} ${options.dict?.cache} ${checkedOption} ${region}`;
        this.locations = layouts.get(access.context)?.get(this.layoutKey) ?? [];
    }

    get strictValues(): boolean {
        return this.access.context.strictValues;
    }

    /** Tells another handle of the same grid about the added nodes on which the parts may be. */
    shareNodesWith({nodes}: Context): void {
        nodes.copyFrom(this.access.context.nodes);
    }

    /** Returns true if the structure was opened on a grid with the same name and node addresses as this context. */
    belongsTo({config: ours}: Context): boolean {
        const theirs = this.access.context.config;
        return (
            theirs === ours ||
            (theirs.grid === ours.grid &&
                theirs.nodes.length === ours.nodes.length &&
                theirs.nodes.every(({host, port}, i) => host === ours.nodes[i]!.host && port === ours.nodes[i]!.port))
        );
    }

    /** Throws FAILED_PRECONDITION if the region holds a different kind of structure, or if its options would change
     *  results. Warns if others differ. */
    protected abstract checkKind(found: OpenPartResult): void;

    /** Warns that the structure exists with another value for an option. */
    protected warnOfOption(option: string, requested: Integer, actual: Integer): void {
        const {region} = this.spec;
        const action = option === "size" && actual < requested ? "grow" : "drop";
        warnOnce(
            `${this.name} already exists with ${option} = ${actual}, so ${option} = ${requested} is ignored: ` +
                `use the same value in all programs, or ${action} the region ${region}`,
        );
    }

    /** Warns if the size is not the requested one. A dictionary or queue may have grown beyond it. */
    private checkSize(): void {
        const {spec, locations} = this;
        if (spec.length === undefined) return;
        const parts = BigInt(locations.length);
        const actual = locations.reduce((sum, {entry}) => sum + entry.length, 0n);
        const excess = actual / parts - givenLength(spec, parts)!;
        const isFixed = spec.options.log ?? spec.options.dict?.cache;
        if (excess <= -BLOCK_BYTES || (isFixed && excess >= BLOCK_BYTES))
            this.warnOfOption("size", spec.length, actual);
    }

    /** Throws INVALID_ARGUMENT if the name is refused. Call it before looking up the region. */
    protected checkSpelling(): void {
        if (this.nameRefusal) throw fail("INVALID_ARGUMENT", this.nameRefusal);
    }

    /** Opens or creates the structure, and returns the nodes' responses. If `count` is set, there is one for each part,
     *  with its contents counted. Errors: with `isRead`, MissingError. */
    protected async openAll(options: CallOptions, count = false, isRead = count): Promise<Opened["results"]> {
        options = withExplicitDeadline(options);
        const retries = new Retries(this.access.context, options, this.access.defaultMs);
        this.checkSpelling();
        for (;;) {
            const request = {
                count,
                isRead,
                suspects: [...this.suspects],
                checkKind: (found: OpenPartResult) => this.checkKind(found),
            };
            const opened = await new Opener(this.access, this.spec, request, options).open();
            if (opened) {
                request.suspects.forEach((hash) => this.suspects.delete(hash));
                this.locations = opened.locations;
                this.checkSize();
                this.shareLayout();
                return opened.results;
            }
            await retries.pause(`the regions of ${this.name} changed while it was being opened`);
        }
    }

    private shareLayout(): void {
        const shared = layouts.getOrInsertComputed(this.access.context, () => new Map());
        shared.set(this.layoutKey, this.locations);
        if (shared.size > LAYOUTS_MAX) shared.delete(shared.keys().next().value as string);
    }

    /** Makes new handles open the structure. Call it after any failed request, since a node that is down cannot report
     *  that the structure has left it. */
    unshareLayout(): void {
        layouts.get(this.access.context)?.delete(this.layoutKey);
    }

    /** Returns the cached location of a key or hash, or undefined if the structure is not open. */
    cachedLocation(keyOrHash: Uint8Array | number): PartLocation | undefined {
        const {locations} = this;
        return locations.length <= 1
            ? locations[0]
            : findPart(locations, typeof keyOrHash === "number" ? keyOrHash : crc32(keyOrHash));
    }

    /** Returns the location of a key or hash, opening the structure if necessary. */
    async locate(keyOrHash: Uint8Array | number, options: CallOptions, isRead = false): Promise<PartLocation> {
        while (this.locations.length === 0) await this.openShared(options, isRead);
        return this.cachedLocation(keyOrHash)!;
    }

    /** Returns the locations of all parts, sorted by hash range. */
    async locateAll(options: CallOptions, isRead = false): Promise<readonly PartLocation[]> {
        while (this.locations.length === 0) await this.openShared(options, isRead);
        return this.locations;
    }

    /** Adopts the locations that another handle has found. */
    refreshLayout(): void {
        this.locations = layouts.get(this.access.context)?.get(this.layoutKey) ?? this.locations;
    }

    /** Opens the structure. Concurrent calls share that, also among equal handles. */
    private async openShared(options: CallOptions, isRead: boolean): Promise<void> {
        const {context, defaultMs} = this.access;
        this.refreshLayout();
        if (this.locations.length > 0) return;
        const open = (timed: CallOptions) => this.openAll(timed, false, isRead).then(() => this.locations);
        const locations = await shareWork(
            context,
            `open ${isRead} ${this.layoutKey}`,
            `open ${this.name}`,
            options,
            defaultMs,
            open,
        );
        if (this.locations.length === 0) this.locations = locations;
    }

    /** Drops the cached locations, because this one is stale or its part was full. */
    invalidate(location: PartLocation): void {
        this.suspects.add(location.first);
        if (layouts.get(this.access.context)?.get(this.layoutKey)?.includes(location)) this.unshareLayout();
        if (this.locations.includes(location)) this.locations = [];
    }

    /** Grows a full part by half, unless it has changed meanwhile. Concurrent calls share that. */
    grow({entry}: PartLocation, options: CallOptions): Promise<void> {
        const {context, defaultMs} = this.access,
            key = `grow ${entry.address} ${entry.length} ${entry.name}`;
        return shareWork(context, key, `grow ${this.name}`, options, defaultMs, (timed) => this.growNow(entry, timed));
    }

    private async growNow(entry: Entry, options: CallOptions): Promise<void> {
        const isUnchanged = async () => hasEntry(await this.access.regions(options).entries(entry.name), entry),
            {name, length} = entry;
        try {
            if (await isUnchanged())
                await growRegion(this.access, name, roundUp((length * 3n) / 2n, BLOCK_BYTES), options, true);
        } catch (cause) {
            if (!(await isUnchanged().catch(() => true))) return;
            if (!(cause instanceof McompError) || !["RESOURCE_EXHAUSTED", "DEADLINE_EXCEEDED"].includes(cause.status))
                throw cause;
            throw new McompError({
                status: cause.status,
                node: cause.node,
                cause,
                text: `${this.name} is full, and its region ${name} of ${length} bytes cannot grow: ${cause.message}`,
            });
        }
    }
}
