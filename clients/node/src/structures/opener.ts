// SPDX-License-Identifier: Apache-2.0
// Opens the parts of a dictionary, queue or log, and creates those that are missing. docs/reference/protocol.md has the
// rules.
import {create} from "@bufbuild/protobuf";
import {fail, hasStatus, ignoreStatus} from "../base/errors.js";
import {encodeName, labelOf} from "../base/names.js";
import {nodeOf} from "../base/split.js";
import type {CallOptions} from "../conn/call.js";
import {type OpenPartResult, type Part, PartSchema} from "../gen/mcomp_pb.js";
import {endOf, type Entry, hasEntry, type HashRange} from "../regions/directory.js";
import {type GridAccess, type OpenFields, sendOpen, type StructureSpec} from "./access.js";
import {equalRange, listSplitParts, numberOfPart, owningDictionary, regionOfPart, toggleId} from "./parts.js";
import {createRegion} from "./placement.js";

/** The location of one open part of a structure, and the hashes of its keys. */
export interface PartLocation extends HashRange {
    readonly entry: Entry;
    readonly node: number;
    readonly part: Part;
}

/** An open structure. */
export interface Opened {
    /** All parts, sorted by hash range. */
    readonly locations: readonly PartLocation[];
    /** The responses for the parts that were opened; for all if the contents were counted. */
    readonly results: [OpenPartResult, ...OpenPartResult[]];
}

/** What to do in an attempt to open a structure. */
export interface OpenRequest {
    /** Ask the nodes to count the entries. */
    readonly count: boolean;
    /** The caller only reads or waits, and expects a MissingError. */
    readonly isRead: boolean;
    /** Hashes whose parts must be opened in any case, since they may be missing. */
    readonly suspects: readonly number[];
    /** Throws if a region holds a different kind of structure. */
    readonly checkKind: (found: OpenPartResult) => void;
}

/** The directory has changed since it was read, so the attempt must start over. */
class Moved extends Error {}

/** Returns the fields of DictOptions that give a new part the hash range of its region. */
function rangeOptions({hashes}: Entry): {hashFirst: number; hashLast: number} {
    return {hashFirst: hashes?.first ?? 0, hashLast: hashes?.last ?? 0};
}

/** One attempt to open a structure. */
export class Opener {
    private entries: readonly Entry[] = [];
    private first!: Entry;
    /** OpenPart.expected_bytes for the regions that this attempt has created. */
    private readonly expectedBytes = new Map<string, bigint | undefined>();

    constructor(
        private readonly access: GridAccess,
        private readonly spec: StructureSpec,
        private readonly request: OpenRequest,
        private readonly options: CallOptions,
    ) {}

    /** Returns undefined if a region has changed meanwhile. */
    async open(): Promise<Opened | undefined> {
        const regions = this.access.regions(this.options);
        this.entries = await regions.entries(this.spec.region, regions.anyNode);
        try {
            this.first = await this.findRegion(0);
            return await (this.first.hashes ? this.openSplit() : this.openUnsplit());
        } catch (error) {
            if (error instanceof Moved) return undefined;
            throw error;
        }
    }

    private locate(entry: Entry, id: bigint, hashes: HashRange): PartLocation {
        const {address, length} = entry;
        return {
            ...hashes,
            entry,
            node: nodeOf(this.access.context, address),
            part: create(PartSchema, {address, length, id}),
        };
    }

    private mustOpen({first, last}: HashRange): boolean {
        return this.request.count || this.request.suspects.some((hash) => first <= hash && hash <= last);
    }

    /** Returns the parts in order, up to a gap or one that an earlier dictionary may have left. */
    private listUnsplitParts(): Entry[] {
        const {first} = this,
            parts = [first];
        for (const entry of this.entries) {
            if (owningDictionary(entry) === first.name && !entry.hashes && entry.id > first.id)
                parts[numberOfPart(entry.name)] = entry;
        }
        const gap = parts.findIndex((entry) => !entry);
        return gap < 0 ? parts : parts.slice(0, gap);
    }

    /** Like openFirst(), but uses another part if that node is down. Only the first has the number of parts, so that
     *  needs a directory with as many as there can be. */
    private async openAny(known: readonly Entry[]): Promise<OpenPartResult> {
        if (known.length < this.access.context.config.nodes.length || this.mustOpen(equalRange(0, known.length)))
            return this.openFirst();
        const entry = await this.access.regions(this.options).findServingPart(known);
        const found = entry === this.first ? undefined : await this.tryOpen(entry, 0n);
        if (!found?.dict?.options) return this.openFirst();
        found.dict.options.parts = known.length;
        this.request.checkKind(found);
        return found;
    }

    /** Opens as few parts as possible, since their nodes may be down. All have the same id. */
    private async openUnsplit(): Promise<Opened> {
        const known = this.listUnsplitParts(),
            found = await this.openAny(known),
            parts = Math.max(1, found.dict?.options?.parts ?? 1);
        const locations = [this.locate(this.first, found.id, equalRange(0, parts))],
            results: Opened["results"] = [found];
        for (let part = 1; part < parts; part++) {
            const entry = known[part] ?? (await this.findRegion(part));
            if (known.length < parts || this.mustOpen(equalRange(part, parts)))
                results.push((await this.tryOpen(entry, found.id)) ?? (await this.createLater(entry, found)));
            locations.push(this.locate(entry, found.id, equalRange(part, parts)));
        }
        return {locations, results};
    }

    /** Opens as few parts as possible. The ids of all parts can be computed from any one. */
    private async openSplit(): Promise<Opened> {
        const {checkKind} = this.request,
            parts = listSplitParts(this.spec.region, this.entries),
            opened = new Map<Entry, OpenPartResult>();
        const needed = parts.filter(({hashes}) => this.mustOpen(hashes!));
        if (needed.length === 0) needed.push(await this.access.regions(this.options).findServingPart(parts));
        let seed = 0n;
        for (const entry of needed) {
            const found =
                entry === this.first
                    ? await this.openFirst()
                    : ((await this.tryOpen(entry, 0n)) ?? (await this.createLater(entry, await this.openFirst())));
            checkKind(found);
            opened.set(entry, found);
            seed = toggleId(found.id, entry);
        }
        return {
            locations: parts.map((entry) =>
                this.locate(entry, opened.get(entry)?.id ?? toggleId(seed, entry), entry.hashes!),
            ),
            results: [...opened.values()] as Opened["results"],
        };
    }

    /** Returns a part's entry, creating the region if there is none. A later part has none until the dictionary's
     *  creator finishes. */
    private async findRegion(part: number): Promise<Entry> {
        const {access, spec} = this,
            name = regionOfPart(spec.region, part);
        let entry = this.entries.find((item) => item.name === name);
        if (!entry) {
            const created = await createRegion(
                access,
                spec,
                part,
                part > 0 ? this.first : undefined,
                this.options,
                this.request.isRead,
            ).catch(ignoreStatus("NOT_FOUND"));
            if (!created || created.entry.hashes) throw new Moved();
            this.expectedBytes.set(name, created.expectedBytes);
            entry = created.entry;
        }
        if (nodeOf(access.context, entry.address) !== nodeOf(access.context, endOf(entry) - 1n))
            throw fail(
                "FAILED_PRECONDITION",
                `the region ${name} extends to a second node, and it has to be on one: save the region to a file, drop ` +
                    "it, create it again with --node, and load the file",
            );
        return entry;
    }

    /** Opens or creates the part in the structure's first region. */
    private async openFirst(): Promise<OpenPartResult> {
        const found = (await this.tryOpen(this.first, 0n)) ?? (await this.createFirst());
        this.request.checkKind(found);
        return found;
    }

    /** Creates the first part. If its node has lost its memory, the other parts still belong to the dictionary, so it
     *  inherits their seed and count. */
    private async createFirst(): Promise<OpenPartResult> {
        const {
            first,
            spec: {
                options: {dict},
            },
        } = this;
        if (!dict) return this.send(first, 0n, this.spec.options);
        const later = (await this.access.regions(this.options).entries(this.spec.region)).filter(
            (other) => owningDictionary(other) === first.name && (first.hashes ? other.hashes : other.id > first.id),
        );
        const parts = later.length > 0 ? 1 + Math.max(...later.map(({name}) => numberOfPart(name))) : dict.parts;
        const options = {...dict, parts: first.hashes ? 1 : parts, ...rangeOptions(first)};
        for (const entry of later) {
            const found = await this.tryOpen(entry, 0n);
            if (found)
                // otherwise this part was lost too
                return this.send(first, toggleId(toggleId(found.id, entry), first), {
                    dict: {...options, cache: found.dict?.options?.cache ?? false},
                });
        }
        return this.send(first, 0n, {dict: options});
    }

    /** Creates a later part, given the response for the first. */
    private async createLater(entry: Entry, {id, dict}: OpenPartResult): Promise<OpenPartResult> {
        const found = await this.send(entry, toggleId(toggleId(id, this.first), entry), {
            dict: {cache: dict!.options!.cache, ...rangeOptions(entry)},
        }).catch(ignoreStatus("NOT_FOUND"));
        if (!found)
            throw fail(
                "FAILED_PRECONDITION",
                `the region ${entry.name} is left from an earlier dictionary ${this.spec.name}: run 'mcomp region drop ` +
                    `${encodeName(this.spec.region)}', which drops this one, too`,
            );
        return found;
    }

    /** Opens a part without creating it. Returns undefined if the node does not find it. */
    private tryOpen(entry: Entry, id: bigint): Promise<OpenPartResult | undefined> {
        return this.send(entry, id, {}).catch(ignoreStatus("NOT_FOUND"));
    }

    private async send(entry: Entry, id: bigint, creation: OpenFields): Promise<OpenPartResult> {
        try {
            const fields = {
                ...creation,
                count: this.request.count,
                fullName: labelOf(this.spec.region, this.spec.name),
                expectedBytes: this.expectedBytes.get(entry.name) ?? 0n,
            };
            const found = await sendOpen(this.access, entry, id, fields, this.options),
                {hashFirst, hashLast} = rangeOptions(entry);
            if (
                (found.dict?.options?.hashFirst ?? 0) !== hashFirst ||
                (found.dict?.options?.hashLast ?? 0) !== hashLast
            )
                throw fail(
                    "DATA_LOSS",
                    `the region ${entry.name} holds other keys than the region directory says: restore the dictionary from a snapshot, ` +
                        "or drop it",
                );
            return found;
        } catch (error) {
            // rights by name follow a region that moves
            if (
                !(["NOT_FOUND", "OUT_OF_RANGE", "DATA_LOSS", "PERMISSION_DENIED"] as const).some((status) =>
                    hasStatus(error, status),
                )
            )
                throw error;
            const now = await this.access.regions(this.options).entries(this.spec.region);
            if (!hasEntry(now, entry) || !hasEntry(now, this.first)) throw new Moved();
            if (entry.isSuspect && hasStatus(error, "PERMISSION_DENIED"))
                throw fail(
                    "PERMISSION_DENIED",
                    `region ${entry.name} is suspect, because a recovery could not verify whose data it holds: an administrator ` +
                        `must drop it, or run 'mcomp region trust ${encodeName(entry.name)}'`,
                );
            throw error;
        }
    }
}
