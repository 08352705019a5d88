// SPDX-License-Identifier: Apache-2.0
// A storage adapter for Keyv, exported as "mcomp/keyv". See docs/use/keyv.md.
import {EventEmitter} from "node:events";
import type {Dictionary} from "../index.js";

const CLEAR_KEYS = 1000; // keys that clear() removes in one call
const CENTURY_MS = 100 * 365 * 86400000; // nodes refuse a much longer expiry

/** Keyv accepts any number as a time to live. An entry whose time is already over expires at once. */
function toExpireMs(ttl: number | undefined): number | undefined {
    return ttl && ttl < Infinity ? Math.min(Math.max(1, ttl), CENTURY_MS) : undefined;
}

/** Escapes colons, so that no namespace's prefix is the start of another's. */
function prefixOf(namespace: string | undefined): string {
    return namespace ? `${namespace.replace(/[%:]/g, encodeURIComponent)}::` : "";
}

/** Keeps the entries of one Keyv in a dictionary or cache: `new Keyv({store: new KeyvMcomp(grid.cache("pages"))})`. */
export class KeyvMcomp extends EventEmitter {
    /** Keyv offers iterator() only for the dialects on its own list. */
    opts = {dialect: "redis"};
    /** Set by Keyv. The store adds it to each key, because Keyv's own prefix can be turned off. */
    namespace: string | undefined;

    constructor(private readonly dictionary: Dictionary | Promise<Dictionary>) {
        super();
    }

    private toKey(key: string): string {
        return prefixOf(this.namespace) + key;
    }

    async get<Value>(key: string): Promise<Value | undefined> {
        return (await (await this.dictionary).get(this.toKey(key))) as Value | undefined;
    }

    async getMany<Value>(keys: string[]): Promise<(Value | undefined)[]> {
        const stored = keys.map((key) => this.toKey(key)),
            found = await (await this.dictionary).getMany(stored);
        return stored.map((key) => found.get(key) as Value | undefined);
    }

    async hasMany(keys: string[]): Promise<boolean[]> {
        return (await this.getMany(keys)).map((value) => value !== undefined);
    }

    async set(key: string, value: unknown, ttl?: number): Promise<boolean> {
        return await (await this.dictionary).set(this.toKey(key), value, {expireMs: toExpireMs(ttl)});
    }

    // eslint-disable-next-line @typescript-eslint/no-explicit-any -- Keyv declares the result as void, but returns it to its caller as boolean[]
    async setMany(entries: {key: string; value: unknown; ttl?: number | undefined}[]): Promise<any> {
        const dictionary = await this.dictionary,
            byTtl = new Map<number | undefined, Map<string, unknown>>();
        // the last entry of a key wins
        for (const {key, value, ttl} of new Map(entries.map((entry) => [entry.key, entry])).values())
            byTtl.set(ttl, (byTtl.get(ttl) ?? new Map<string, unknown>()).set(this.toKey(key), value));
        await Promise.all([...byTtl].map(([ttl, batch]) => dictionary.setMany(batch, {expireMs: toExpireMs(ttl)})));
        return entries.map(() => true);
    }

    async delete(key: string): Promise<boolean> {
        return await (await this.dictionary).delete(this.toKey(key));
    }

    /** Returns true if all keys existed, as Keyv does for its own store. */
    async deleteMany(keys: string[]): Promise<boolean> {
        const stored = new Set(keys.map((key) => this.toKey(key)));
        return (await (await this.dictionary).deleteMany(stored)) === stored.size;
    }

    /** Removes the entries of the namespace. Without a namespace, clears the whole dictionary. */
    async clear(): Promise<void> {
        const dictionary = await this.dictionary,
            prefix = prefixOf(this.namespace),
            keys: string[] = [];
        if (!prefix) return await dictionary.clear();
        for await (const key of dictionary.keys({prefix})) {
            if (keys.push(key) === CLEAR_KEYS) await dictionary.deleteMany(keys.splice(0));
        }
        await dictionary.deleteMany(keys);
    }

    async *iterator<Value>(namespace = this.namespace): AsyncGenerator<[string, Awaited<Value>], void> {
        const prefix = prefixOf(namespace);
        for await (const [key, value] of (await this.dictionary).entries({prefix}))
            yield [key.slice(prefix.length), value as Awaited<Value>];
    }
}
