// SPDX-License-Identifier: Apache-2.0
// The storage behind a dictionary: opens its parts, and counts, scans and removes their entries.
import {create} from "@bufbuild/protobuf";
import {crc32} from "../base/crc32.js";
import {fail, hasStatus} from "../base/errors.js";
import {storedBody} from "../base/names.js";
import type {CallOptions} from "../conn/call.js";
import {withExplicitDeadline} from "../conn/retries.js";
import {DictClearSchema, DictRemoveSchema, type DictScanResult, type OpenPartResult} from "../gen/mcomp_pb.js";
import type {HashRange} from "../regions/directory.js";
import type {GridAccess} from "./access.js";
import type {DictionaryOptions} from "./dictionary.js";
import {ignoreMissing} from "./long_poll.js";
import {equalRange, PARTS_MAX} from "./parts.js";
import {type StepOp, StepRefusedError, Structure} from "./structure.js";

const PREFIX = "dict/"; // prefix of the region name
const ANY_LIMITER = 1n << 63n; // as the version of a DictRemove, it matches any entry of a limiter
const NAME_MAX = 55; // maximum name length of a multi-node dictionary, so that all its region names fit

/** Validates the `nodes` option, and returns the number of nodes for a new dictionary. */
function countNodes({grid}: GridAccess, name: string, nodes: number | "all"): number {
    const all = grid.config.nodes.length;
    if (nodes !== "all" && !(Number.isInteger(nodes) && nodes >= 1 && nodes <= Math.min(all, PARTS_MAX)))
        throw fail(
            "INVALID_ARGUMENT",
            `nodes = ${nodes}: ${name} can be on 1 to ${Math.min(all, PARTS_MAX)} nodes of this grid`,
        );
    const count = nodes === "all" ? Math.min(all, PARTS_MAX) : nodes;
    if (count > 1 && storedBody(`dict/${name}`).length > NAME_MAX)
        throw fail(
            "INVALID_ARGUMENT",
            `the name of a dictionary on several nodes has up to ${NAME_MAX} characters; a colon counts as two`,
        );
    return count;
}

export class DictionaryStore extends Structure {
    /** The number of nodes, if the program asked for one. */
    private readonly nodes: number | undefined;
    readonly binary: boolean;
    readonly expireMs: number | undefined;

    constructor(
        access: GridAccess,
        name: string,
        private readonly cache: boolean,
        {keys = "text", expireMs, size, nodes}: DictionaryOptions,
    ) {
        const parts = countNodes(access, name, nodes ?? 1);
        super(access, name, PREFIX + name, size, {dict: {cache, parts}}, nodes === undefined ? undefined : parts);
        if (keys !== "text" && keys !== "bytes") throw new TypeError(`keys = ${String(keys)}: use "text" or "bytes"`);
        this.nodes = nodes === undefined ? undefined : parts;
        this.binary = keys === "bytes";
        this.expireMs = expireMs;
    }

    protected override checkKind({dict}: OpenPartResult): void {
        if (!dict) throw fail("FAILED_PRECONDITION", `the region ${PREFIX}${this.name} holds no dictionary`);
        if ((dict.options?.cache ?? false) !== this.cache)
            throw fail(
                "FAILED_PRECONDITION",
                this.cache
                    ? `${this.name} is a dictionary and no cache: open it with grid.dict()`
                    : `${this.name} is a cache: open it with grid.cache()`,
            );
        const actual = dict.options?.parts || 1,
            isSplit = Boolean(dict.options?.hashLast);
        if (this.nodes !== undefined && this.nodes !== actual && !isSplit)
            this.warnOfOption("nodes", this.nodes, actual);
    }

    async count(options: CallOptions): Promise<number> {
        return ((await this.openAll(options, true).catch(ignoreMissing)) ?? []).reduce(
            (sum, {dict}) => sum + Number(dict!.entries),
            0,
        );
    }

    protected override dropRegions(options: CallOptions): Promise<void> {
        return this.access.regions(options).drop(this.region, this.cache ? "cache" : "region");
    }

    /** Removes all entries of limiters, and drops the dictionary if it holds nothing else. */
    dropLimiter(options: CallOptions): Promise<void> {
        return this.drop(options, async (timed) => {
            try {
                return await this.access.regions(timed).drop(this.region, "limiter");
            } catch (error) {
                if (!hasStatus(error, "FAILED_PRECONDITION")) throw error;
            }
            for await (const entries of this.scan(false, Buffer.alloc(0), timed))
                for (const {key, value} of entries)
                    if (value?.value.case === "limitedUntil") await this.removeLimit(key, timed);
        });
    }

    /** Removes the key, after the earlier calls on it. Returns false unless it is a limiter's. */
    resetLimit(key: Uint8Array, options: CallOptions): Promise<boolean> {
        const timed = withExplicitDeadline(options);
        return this.order.run(key, false, timed, () => this.removeLimit(key, timed));
    }

    /** Removes the key, or returns false if it is not a limiter's. The caller has locked the key in `order`. */
    private async removeLimit(key: Uint8Array, options: CallOptions): Promise<boolean> {
        const value = create(DictRemoveSchema, {key, ifVersion: ANY_LIMITER});
        try {
            await this.step({case: "dictRemove", value}, options, false);
            return true;
        } catch (error) {
            if (error instanceof StepRefusedError) return false;
            throw error;
        }
    }

    /** Clears each part. Walking the hash ranges covers all keys even if a part is split meanwhile. */
    async clear(options: CallOptions): Promise<void> {
        const step: StepOp = {case: "dictClear", value: create(DictClearSchema)},
            {last} = equalRange(0, 1);
        let cleared!: HashRange;
        options = withExplicitDeadline(options);
        await this.order.run("all", false, options, async () => {
            for (let hash = 0; hash <= last; hash = cleared.last + 1)
                await this.step(step, {...options, hash, onSend: (location) => (cleared = location)}, false);
        });
    }

    /** Yields the entries whose keys start with `prefix` in batches, walking the hash ranges in order. The halves of a
     *  split part keep its slots, so both continue at the same cursor. */
    async *scan(
        onlyKeys: boolean,
        prefix: Buffer,
        options: CallOptions,
    ): AsyncGenerator<DictScanResult["entries"], void, undefined> {
        for (let pending = [{...equalRange(0, 1), from: 0n}], range; (range = pending.pop());) {
            const {first, last, from} = range;
            let scanned: HashRange = range;
            const page = await this.query<DictScanResult>(
                (location) => {
                    scanned = location;
                    return {case: "dictScan", value: {part: location.part, from, onlyKeys, prefix}};
                },
                "dictScan",
                options,
                first,
            );
            if (!page) return;
            const {entries, next} = page;
            if (scanned.last < last) pending.push({first: scanned.last + 1, last, from});
            if (next > 0n) pending.push({first, last: Math.min(last, scanned.last), from: next});
            const isWider = scanned.first < first || scanned.last > last; // a restore has undone a split
            yield isWider ? entries.filter(({key}) => first <= crc32(key) && crc32(key) <= last) : entries;
        }
    }
}
