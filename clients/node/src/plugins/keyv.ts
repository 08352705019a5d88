// SPDX-License-Identifier: Apache-2.0
// A storage adapter for Keyv, exported as "mcomp/keyv". See docs/use/keyv.md.
import {EventEmitter} from "node:events";
import {checkDuration, checkName} from "../base/arguments.js";
import {fail} from "../base/errors.js";
import {checkOptions} from "../base/options.js";
import {checkTimeout} from "../conn/call.js";
import type {Dictionary} from "../index.js";
import {Breaker, type Operation} from "./breaker.js";
import {type DictionarySource, openSource} from "./source.js";

const CLEAR_KEYS = 1000; // keys that clear() removes in one call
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

/** Returns true if a stored key starts with something that prefixOf() could have produced. */
function hasPrefix(stored: string): boolean {
    return /^[^:]+::/.test(stored);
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
    private ownNamespace: string | undefined;
    private readonly open: () => Promise<Dictionary>;
    private readonly breaker: Breaker | undefined;
    private readonly timeoutMs: number | undefined;
    private keyv6Count = 0; // how many Keyvs of version 6 or later use this store
    private firstListeners: number | undefined; // the number of error listeners when the namespace was first set

    constructor(dictionary: DictionarySource, options: KeyvMcompOptions = {}) {
        super();
        checkOptions("KeyvMcomp", options, ["ignoreOutages", "timeoutMs"]);
        const outageTimeoutMs = checkTimeout(options.timeoutMs ?? OUTAGE_TIMEOUT_MS);
        this.timeoutMs = options.timeoutMs;
        this.open = openSource(dictionary);
        this.breaker = options.ignoreOutages ? new Breaker(this.open, outageTimeoutMs) : undefined;
    }

    /** Set by Keyv. The store adds it to each key, because Keyv's own prefix can be turned off. */
    get namespace(): string | undefined {
        return this.ownNamespace;
    }

    /** A second Keyv would take over the first one's store, so only a default can be replaced, and only by the Keyv
     *  that has set it, as Cacheable does. Each Keyv adds an error listener before it sets the namespace. */
    set namespace(namespace: string | undefined) {
        this.firstListeners ??= this.listenerCount("error");
        const isDefault = !this.ownNamespace || this.ownNamespace === "keyv",
            isShared = this.keyv6Count > 1 || this.listenerCount("error") > this.firstListeners;
        if (namespace !== this.ownNamespace && (!isDefault || isShared))
            throw new TypeError(
                `this store already serves the namespace ${this.ownNamespace ?? "of another Keyv"}: create a KeyvMcomp for each Keyv`,
            );
        this.ownNamespace = namespace;
    }

    /** Each Keyv reads this once from version 6 on, which is the only sign of its version that a store gets. Without
     *  capabilities, it passes relative times to live, as earlier versions do. */
    get capabilities(): undefined {
        this.keyv6Count++;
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
        if (!this.namespace && hasPrefix(key))
            throw fail(
                "INVALID_ARGUMENT",
                'a key that starts with "NAME::" would reach the entries of the namespace NAME: give Keyv a namespace',
            );
        return prefixOf(this.namespace) + key;
    }

    async get<Value>(key: string): Promise<Value | undefined> {
        const stored = this.toKey(key);
        return (await this.run([stored], undefined, (cache, options) => cache.get(stored, options))) as
            Value | undefined;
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
        const stored = this.toKey(key),
            expireMs = toExpireMs(ttl);
        return await this.write([stored], (cache, options) => cache.set(stored, value, {...options, expireMs}));
    }

    // eslint-disable-next-line @typescript-eslint/no-explicit-any -- Keyv declares the result as void, but returns it to its caller as boolean[]
    async setMany(entries: {key: string; value: unknown; ttl?: number | undefined}[]): Promise<any> {
        const stored = entries.map(({key}) => this.toKey(key)),
            byExpiry = new Map<number | undefined, Map<string, unknown>>();
        // the last entry of a key wins
        for (const [key, {value, ttl}] of new Map(entries.map((entry, i) => [stored[i]!, entry]))) {
            const expireMs = toExpireMs(ttl);
            byExpiry.getOrInsertComputed(expireMs, () => new Map()).set(key, value);
        }
        const isStored = await this.write(stored, async (cache, options) => {
            await Promise.all([...byExpiry].map(([expireMs, batch]) => cache.setMany(batch, {...options, expireMs})));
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
        const stored = [...new Set(keys)].map((key) => this.toKey(key)); // checks all keys before any is deleted
        if (this.keyv6Count > 0) return await Promise.all(keys.map((key) => this.delete(key)));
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
        if (!prefix && this.keyv6Count === 0) return await dictionary.clear();
        for await (const key of dictionary.keys({prefix})) {
            if (!prefix && hasPrefix(key)) continue;
            if (keys.push(key) === CLEAR_KEYS) await dictionary.deleteMany(keys.splice(0));
        }
        await dictionary.deleteMany(keys);
    }

    async *iterator<Value>(namespace = this.namespace): AsyncGenerator<[string, Awaited<Value>], void> {
        const prefix = prefixOf(namespace);
        for await (const [key, value] of (await this.open()).entries({prefix}))
            if (prefix || !hasPrefix(key)) yield [key.slice(prefix.length), value as Awaited<Value>];
    }
}
