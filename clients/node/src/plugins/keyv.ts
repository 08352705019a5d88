// SPDX-License-Identifier: Apache-2.0
// A storage adapter for Keyv, exported as "mcomp/keyv". See docs/use/keyv.md.
import {EventEmitter} from "node:events";
import {checkDuration, checkName} from "../base/arguments.js";
import {checkOptions} from "../base/options.js";
import {warnOnce} from "../base/warnings.js";
import {checkTimeout} from "../conn/call.js";
import type {Dictionary} from "../index.js";
import {Breaker, type Operation} from "./breaker.js";
import {type DictionarySource, openSource} from "./source.js";

const CLEAR_KEYS = 1000; // keys that clear() removes in one call
const OWN_PREFIXES_MAX = 1000;
const OUTAGE_TIMEOUT_MS = 250;
const CENTURY_MS = 100 * 365 * 86400000; // nodes refuse a much longer expiry

/** Keyv accepts any number as a time to live. An entry whose time is already over expires at once. */
function toExpireMs(ttl: number | undefined): number | undefined {
    checkDuration("the time to live in Keyv", ttl ?? 0);
    return ttl && ttl < Infinity ? Math.min(Math.max(1, ttl), CENTURY_MS) : undefined;
}

/** Escapes colons, so that no namespace's prefix is the start of another's. */
function prefixOf(namespace: string | undefined): string {
    return namespace ? `${namespace.replace(/[%:]/g, encodeURIComponent)}::` : "";
}

/** Returns the start of a stored key if prefixOf() could have produced it. */
function findPrefix(key: string): string | undefined {
    return /^[^:]+::/.exec(key)?.[0];
}

/** Options of {@link KeyvMcomp}. */
export interface KeyvMcompOptions {
    /** Treat an outage as cache misses: reads find nothing, and writes return false. Default: calls fail. */
    readonly ignoreOutages?: boolean | undefined;
    /** Milliseconds for each call on keys. Default: 250 with `ignoreOutages`, otherwise the grid's timeout. */
    readonly timeoutMs?: number | undefined;
}

/** Keeps the entries of one Keyv in a dictionary or cache: `new Keyv({store: new KeyvMcomp(grid.cache("pages"))})`. */
export class KeyvMcomp extends EventEmitter {
    /** Keyv offers iterator() only for the dialects on its own list. */
    opts = {dialect: "redis"};
    /** Set by Keyv. The store adds it to each key, because Keyv's own prefix can be turned off. */
    namespace: string | undefined = undefined; // Keyv 6 requires the property to exist
    private readonly open: () => Promise<Dictionary>;
    private readonly breaker: Breaker | undefined;
    private readonly timeoutMs: number | undefined;
    /** Prefixes that look like a namespace's, but start keys that were set here without a namespace. */
    private readonly ownPrefixes = new Set<string>();
    private isKeyv6 = false;

    constructor(dictionary: DictionarySource, options: KeyvMcompOptions = {}) {
        super();
        checkOptions("KeyvMcomp", options, ["ignoreOutages", "timeoutMs"]);
        const outageTimeoutMs = checkTimeout(options.timeoutMs ?? OUTAGE_TIMEOUT_MS);
        this.timeoutMs = options.timeoutMs;
        this.open = openSource(dictionary);
        this.breaker = options.ignoreOutages ? new Breaker(this.open, outageTimeoutMs) : undefined;
    }

    /** Keyv reads this from version 6 on, which is the only sign of its version that a store gets. Without
     *  capabilities, it passes relative times to live, as earlier versions do. */
    get capabilities(): undefined {
        this.isKeyv6 = true;
        return undefined;
    }

    /** Runs an operation on these stored keys. `miss` is its result during an outage that is ignored. */
    private async run<Result>(
        keys: string[],
        miss: Result,
        operation: Operation<Result>,
        isWrite = false,
    ): Promise<Result> {
        if (this.breaker) return await this.breaker.run(keys, miss, operation, isWrite);
        return await operation(await this.open(), {timeoutMs: this.timeoutMs});
    }

    private write(keys: string[], operation: Operation<boolean>): Promise<boolean> {
        return this.run(keys, false, operation, true);
    }

    private toKey(key: string): string {
        checkName("a key of Keyv", key);
        return prefixOf(this.namespace) + key;
    }

    /** Like toKey(), for a key that is about to be set. */
    private claimKey(key: string): string {
        const stored = this.toKey(key),
            prefix = this.isKeyv6 && !this.namespace && findPrefix(stored);
        if (prefix && this.ownPrefixes.size < OWN_PREFIXES_MAX) {
            this.ownPrefixes.add(prefix);
            warnOnce(
                'a key with "::" looks like one of another namespace, so clear() and iterator() may skip it in other ' +
                    "processes: give Keyv a namespace",
            );
        }
        return stored;
    }

    /** Returns true if a Keyv 6 without a namespace must leave this stored key to another namespace. */
    private isForeign(stored: string): boolean {
        const prefix = this.isKeyv6 && findPrefix(stored);
        return !!prefix && !this.ownPrefixes.has(prefix) && this.ownPrefixes.size < OWN_PREFIXES_MAX;
    }

    async get<Value>(key: string): Promise<Value | undefined> {
        const stored = this.toKey(key);
        return (await this.run([stored], undefined, (cache, options) => cache.get(stored, options))) as
            | Value
            | undefined;
    }

    async getMany<Value>(keys: string[]): Promise<(Value | undefined)[]> {
        const stored = keys.map((key) => this.toKey(key)),
            found = await this.run(stored, new Map<string, unknown>(), (cache, options) =>
                cache.getMany(stored, options),
            );
        return stored.map((key) => found.get(key) as Value | undefined);
    }

    /** Keyv 6 passes its namespace only to a store that has this method. */
    async has(key: string): Promise<boolean> {
        return (await this.get(key)) !== undefined;
    }

    async hasMany(keys: string[]): Promise<boolean[]> {
        return (await this.getMany(keys)).map((value) => value !== undefined);
    }

    async set(key: string, value: unknown, ttl?: number): Promise<boolean> {
        const stored = this.claimKey(key);
        return await this.write([stored], (cache, options) =>
            cache.set(stored, value, {...options, expireMs: toExpireMs(ttl)}),
        );
    }

    // eslint-disable-next-line @typescript-eslint/no-explicit-any -- Keyv declares the result as void, but returns it to its caller as boolean[]
    async setMany(entries: {key: string; value: unknown; ttl?: number | undefined}[]): Promise<any> {
        const stored = entries.map(({key}) => this.claimKey(key)),
            byTtl = new Map<number | undefined, Map<string, unknown>>();
        // the last entry of a key wins
        for (const {key, value, ttl} of new Map(entries.map((entry) => [entry.key, entry])).values())
            byTtl.set(ttl, (byTtl.get(ttl) ?? new Map<string, unknown>()).set(this.toKey(key), value));
        const isStored = await this.write(stored, async (cache, options) => {
            await Promise.all(
                [...byTtl].map(([ttl, batch]) => cache.setMany(batch, {...options, expireMs: toExpireMs(ttl)})),
            );
            return true;
        });
        return entries.map(() => isStored);
    }

    async delete(key: string): Promise<boolean> {
        const stored = this.toKey(key);
        return await this.write([stored], (cache, options) => cache.delete(stored, options));
    }

    /** Returns whether each key existed to Keyv 6, and whether all did to earlier versions. */
    // eslint-disable-next-line @typescript-eslint/no-explicit-any -- no other type satisfies both versions
    async deleteMany(keys: string[]): Promise<any> {
        if (this.isKeyv6) return await Promise.all(keys.map((key) => this.delete(key)));
        const stored = [...new Set(keys)].map((key) => this.toKey(key));
        return await this.write(
            stored,
            async (cache, options) => (await cache.deleteMany(stored, options)) === stored.length,
        );
    }

    /** Removes the entries of the namespace. Before Keyv 6, a namespace is the default, and turning it off selects
     *  the whole dictionary. */
    async clear(): Promise<void> {
        const dictionary = await this.open(),
            prefix = prefixOf(this.namespace),
            keys: string[] = [];
        if (!prefix && !this.isKeyv6) return await dictionary.clear();
        for await (const key of dictionary.keys({prefix})) {
            if (!prefix && this.isForeign(key)) continue;
            if (keys.push(key) === CLEAR_KEYS) await dictionary.deleteMany(keys.splice(0));
        }
        await dictionary.deleteMany(keys);
    }

    async *iterator<Value>(namespace = this.namespace): AsyncGenerator<[string, Awaited<Value>], void> {
        const prefix = prefixOf(namespace);
        for await (const [key, value] of (await this.open()).entries({prefix}))
            if (prefix || !this.isForeign(key)) yield [key.slice(prefix.length), value as Awaited<Value>];
    }
}
