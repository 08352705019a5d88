// SPDX-License-Identifier: Apache-2.0
// The storage of near caches: one cache for each dictionary of a Grid, which all its cached views share.
//
// A read reserves the key's slot before it sends its request, and fills that slot with the response. A write removes the
// slot when it finishes, whatever its outcome. So a response that a write has overtaken is never cached.
import {List, type Listed} from "./lists.js";

const DEFAULT_MAX_BYTES = 16 << 20;
const SLOT_OVERHEAD_BYTES = 300;
/** The number of near caches that a Grid keeps. */
export const CACHES_MAX = 1024;

/** Result of {@link CachedDictionary.stats}. */
export interface NearCacheStats {
    /** Keys that were read from this process's memory. */
    readonly hits: number;
    /** Keys that were requested from the grid. */
    readonly misses: number;
    /** Keys that were removed to stay within `maxBytes`. */
    readonly evictions: number;
    /** Keys in memory, including absent and outdated ones. */
    readonly entries: number;
    /** An estimate of the memory that they use. */
    readonly bytes: number;
}

/** The response to a read of one key. */
export interface Reading {
    /** When the request was sent, on the monotonic clock and on the wall clock. */
    readonly sentAt: number;
    readonly sentAtWall: number;
    /** Time from then until the entry expires. */
    readonly lifetimeMs: number;
    readonly kind: "absent" | "primitive" | "json" | "bytes";
    /** The primitive, the JSON text, or the bytes as Latin-1. A Buffer would keep its entire pool in memory. */
    readonly value: unknown;
}

/** The cached state of one key. */
export interface Slot extends Listed<Slot> {
    readonly id: string;
    reading: Reading | undefined;
    size: number;
}

/** Returns the id of a key's slot. An ASCII key is its own id. */
export function slotId(key: Uint8Array): string {
    return Buffer.from(key).toString("latin1");
}

/** The cached keys of one dictionary. */
export class NearCache {
    readonly slots = new Map<string, Slot>();
    hits = 0;
    private misses = 0;
    private evictions = 0;
    private bytes = 0;
    /** The least recently fetched slot comes first. */
    private order = new List<Slot>();

    constructor(private maxBytes = DEFAULT_MAX_BYTES) {}

    /** Counts a miss, and returns the slot to pass to fill(). */
    reserve(key: Uint8Array): Slot {
        const id = slotId(key);
        let slot = this.slots.get(id);
        if (!slot) this.add((slot = {id, reading: undefined, size: 0, next: undefined, previous: undefined}), 0);
        this.misses++;
        return slot;
    }

    /** Stores a response, unless its slot has been removed or holds the response to a later request. */
    fill(slot: Slot, reading: Reading, valueBytes: number): void {
        if (this.slots.get(slot.id) !== slot || (slot.reading && reading.sentAt < slot.reading.sentAt)) return;
        this.remove(slot);
        slot.reading = reading;
        this.add(slot, valueBytes);
    }

    private add(slot: Slot, valueBytes: number): void {
        slot.size = SLOT_OVERHEAD_BYTES + slot.id.length + valueBytes;
        if (slot.size > this.maxBytes) return;
        this.slots.set(slot.id, slot);
        this.order.add(slot);
        this.bytes += slot.size;
        this.resize(this.maxBytes);
    }

    private remove(slot: Slot): void {
        this.slots.delete(slot.id);
        this.order.remove(slot);
        this.bytes -= slot.size;
    }

    /** Sets the limit, and evicts keys until it holds. */
    resize(maxBytes: number): void {
        for (this.maxBytes = maxBytes; this.bytes > maxBytes; this.evictions++) this.remove(this.order.first!);
    }

    /** Removes a key, or all keys for 0. Call it after each write, even one that has failed. */
    invalidate(key: Uint8Array | 0 = 0): void {
        if (key === 0) {
            this.slots.clear();
            this.order = new List();
            this.bytes = 0;
        } else {
            const slot = this.slots.get(slotId(key));
            if (slot) this.remove(slot);
        }
    }

    stats(): NearCacheStats {
        const {hits, misses, evictions, slots, bytes} = this;
        return {hits, misses, evictions, entries: slots.size, bytes};
    }
}

/** Returns a dictionary's cache, and discards the least recently opened one if there are too many. `maxBytes` applies
 *  only to a new cache. */
export function openNearCache(caches: Map<string, NearCache>, region: string, maxBytes: number | undefined): NearCache {
    const cache = caches.get(region) ?? new NearCache(maxBytes);
    caches.delete(region);
    caches.set(region, cache);
    if (caches.size > CACHES_MAX) caches.delete(caches.keys().next().value as string);
    return cache;
}
