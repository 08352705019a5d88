// SPDX-License-Identifier: Apache-2.0
// Reads a dictionary's keys through its near cache.
import {checkDuration} from "../base/arguments.js";
import {now} from "../base/context.js";
import {fail} from "../base/errors.js";
import {type NearCache, openNearCache, type Reading, slotId} from "../base/near_cache.js";
import {checkOptions, OPTIONS} from "../base/options.js";
import type {Integer} from "../base/split.js";
import type {DictEntry} from "../gen/mcomp_pb.js";
import type {Content} from "../wire/text.js";
import type {DictionaryStore} from "./entries.js";
import {decode, decodeJSON, decodeText, isAscii} from "./values.js";

/** Options of {@link Dictionary.cached}. */
export interface NearCacheOptions {
    /** How long ago a result may last have been current, in milliseconds. */
    readonly maxAgeMs: number;
    /** Sets the size of the near cache, which is 16 MiB at first. */
    readonly maxBytes?: Integer | undefined;
}

function toImmutable(entry: DictEntry | undefined): Pick<Reading, "kind" | "value"> {
    if (!entry?.version) return {kind: "absent", value: undefined};
    const stored = entry.value?.value,
        value = stored?.case === "json" ? decodeText(stored.value) : decode(entry.value);
    if (Buffer.isBuffer(value)) return {kind: "bytes", value: value.toString("latin1")};
    return {kind: stored?.case === "json" ? "json" : "primitive", value};
}

/** @internal Returns a value that the caller may modify. */
export function copyValue({kind, value}: Reading): unknown {
    if (kind === "json") return decodeJSON(value as string);
    return kind === "bytes" ? Buffer.from(value as string, "latin1") : value;
}

/** @internal The reads of one view. */
export class CachedReader {
    private readonly maxAgeMs: number;
    private readonly maxBytes: number | undefined;
    /** The monotonic clock stops during a suspend, and the wall clock can be set back, so an age is checked on both. */
    readonly clocks = {monotonic: now, wall: () => Date.now()};

    constructor(
        private readonly store: DictionaryStore,
        options: NearCacheOptions,
    ) {
        if (options?.maxAgeMs === undefined) throw new TypeError("cached() needs an age: pass {maxAgeMs: 1000}");
        checkOptions("cached", options, OPTIONS.cached);
        const {maxAgeMs, maxBytes} = options;
        if (!(maxAgeMs >= 0))
            throw fail(
                "INVALID_ARGUMENT",
                `maxAgeMs = ${maxAgeMs} is not a valid duration: use 0 or more milliseconds`,
            );
        if (maxBytes !== undefined && !(maxBytes > 0 && maxBytes < Infinity))
            throw fail("INVALID_ARGUMENT", `maxBytes = ${maxBytes} is not a valid size: use a number above 0`);
        checkDuration("maxAgeMs", maxAgeMs);
        this.maxAgeMs = maxAgeMs;
        this.maxBytes = maxBytes === undefined ? undefined : Number(maxBytes);
        if (this.maxBytes) this.openCache().resize(this.maxBytes);
    }

    openCache(): NearCache {
        const {access, spec} = this.store;
        return openNearCache((access.context.nearCaches ??= new Map()), spec.region, this.maxBytes);
    }

    /** Returns the key's reading and counts a hit, unless it is too old or an earlier write is still in progress. */
    find(key: Content): Reading | undefined {
        const {store, clocks} = this,
            cache = store.nearCache(),
            reading = cache?.slots.get(typeof key === "string" ? key : slotId(key))?.reading;
        if (!reading || store.nameRefusal) return undefined;
        const ageMs = Math.max(clocks.monotonic() - reading.sentAt, clocks.wall() - reading.sentAtWall);
        if (ageMs >= this.maxAgeMs || ageMs >= reading.lifetimeMs || !store.order.canRead(key)) return undefined;
        store.access.checkOpen();
        cache!.hits++;
        return reading;
    }

    /** Call this before requesting a key. Returns the function that caches the response. */
    reserve(key: Uint8Array): (entry: DictEntry | undefined) => Reading {
        const cache = this.openCache(),
            slot = cache.reserve(key),
            sentAt = this.clocks.monotonic(),
            sentAtWall = this.clocks.wall();
        return (entry) => {
            const {kind, value} = toImmutable(entry),
                lifetimeMs = entry?.leftMs ? Number(entry.leftMs) - 1 : Infinity, // leftMs is rounded up
                reading = {sentAt, sentAtWall, lifetimeMs, kind, value},
                text = typeof value === "string" ? value : "";
            cache.fill(slot, reading, text.length * (kind === "bytes" || isAscii(text) ? 1 : 2));
            return reading;
        };
    }
}
