// SPDX-License-Identifier: Apache-2.0
// Dictionaries, caches and rate limiters. Nodes execute each operation on an entry atomically. See
// docs/use/dictionaries.md.
import {create} from "@bufbuild/protobuf";
import {checkDuration, checkInteger, describe} from "../base/arguments.js";
import {backoff, now} from "../base/context.js";
import {fail, hasStatus} from "../base/errors.js";
import type {NearCacheStats, Reading} from "../base/near_cache.js";
import {checkOptions, OPTIONS} from "../base/options.js";
import {type Integer, toBigInt} from "../base/split.js";
import {type CallOptions, DEADLINE, type TimedOptions} from "../conn/call.js";
import {withDeadline} from "../conn/retries.js";
import {
    type Allowance as AllowanceMessage,
    type DictAllow,
    type DictEntry,
    type DictGetResult,
    type DictPut,
    type DictAdd,
    DictAllowSchema,
    DictCheckSchema,
    DictRemoveSchema,
    DictRenewSchema,
    Refusal,
    type StepResult,
} from "../gen/mcomp_pb.js";
import {decodeEntries} from "../wire/batches.js";
import type {Content} from "../wire/text.js";
import {Batch} from "./batch.js";
import {CachedReader, copyValue, type NearCacheOptions} from "./cached_reader.js";
import type {DictionaryStore} from "./entries.js";
import {pause} from "./long_poll.js";
import type {StepItem} from "./step_transaction.js";
import {type StepOp, StepRefusedError} from "./structure.js";
import {queueUpdate} from "./update_queue.js";
import {decode, decodeText, encode, encodeInPlace, encodeText, isAscii} from "./values.js";

const UPDATE_PAUSE_MS = 1,
    UPDATE_PAUSE_MAX_MS = 50; // first and longest pause between the attempts of update()

/** A dictionary key: a string, or bytes if the dictionary was opened with `keys: "bytes"`. */
export type Key = string | Uint8Array;

/** Options of {@link Grid.dict} and {@link Grid.cache}. */
export interface DictionaryOptions {
    /** Initial size in bytes of a new dictionary, across all its nodes. A dictionary grows by itself. A cache keeps its
     *  size, by default a sixteenth of the node's free memory, from 1 to 256 MiB. */
    readonly size?: Integer | undefined;
    /** Number of nodes to spread a new dictionary over, for more throughput. An entry's key determines its node.
     *  Default 1. */
    readonly nodes?: number | "all" | undefined;
    /** Time to live, in milliseconds, of entries stored through this object. Default: no expiry. */
    readonly expireMs?: number | undefined;
    /** The type of the keys. Default "text". */
    readonly keys?: "text" | "bytes" | undefined;
}

/** Options of the calls that store values. */
export interface ExpireOptions extends CallOptions {
    /** The entry's time to live in milliseconds. Default: the dictionary's `expireMs`. */
    readonly expireMs?: number | undefined;
}

/** Options of {@link Dictionary.delete}. */
export interface DeleteOptions extends CallOptions {
    /** Change the entry only if it has this {@link Entry.version}. 0n means that the key must not exist.
     *  `undefined` is refused, because it usually stands for the version of a missing entry. */
    readonly ifVersion?: Integer;
}

/** Options of {@link Dictionary.set}. */
export interface SetOptions extends ExpireOptions, DeleteOptions {
    /** Store the value only if the key does not exist. */
    readonly ifAbsent?: boolean | undefined;
    /** Store the value only if the key exists. */
    readonly ifPresent?: boolean | undefined;
    /** An existing entry keeps its expiry. `expireMs` then applies only to a new one. */
    readonly keepExpiry?: boolean | undefined;
}

/** Options of {@link Dictionary.add}. */
export interface AddOptions extends ExpireOptions {
    /** Add only if the key exists. */
    readonly ifPresent?: boolean | undefined;
}

/** Options of the calls that iterate over a dictionary. */
export interface ScanOptions extends CallOptions {
    /** Return only the keys that start with this. The nodes filter them, but still visit all entries. */
    readonly prefix?: Key | undefined;
}

/** Result of {@link Dictionary.entry}. */
export interface Entry<Value = unknown> {
    readonly value: Value;
    /** Changes with each new value, and never repeats for a key. It is never 0n. */
    readonly version: bigint;
    /** Milliseconds until the entry expires, or Infinity. */
    readonly ttlMs: number;
}

/** Options of {@link Grid.limiter}. */
export interface LimiterOptions {
    /** Length of a period in milliseconds. Default 1000. */
    readonly perMs?: number | undefined;
    /** By default, at most the limit is allowed in any period. If false, the limiter is a token bucket: the limit is
     *  the average for a period, and up to twice as many may be allowed within one. */
    readonly strict?: boolean | undefined;
    /** As in {@link DictionaryOptions}. */
    readonly nodes?: number | "all" | undefined;
}

/** Result of {@link Limiter.allow} and {@link Limiter.peek}. */
export interface Allowance {
    /** Whether the request is allowed. A denied request is not counted. */
    readonly allowed: boolean;
    /** Number of further requests that are allowed right now. */
    readonly left: number;
    /** Milliseconds until a denied request would be allowed, unless other clients use up the quota first. 0 if it was
     *  allowed. */
    readonly retryAfterMs: number;
}

// ---- arguments ----

/** Validates a duration and rounds it up. Returns 0n, which means no expiry, for undefined. */
function toDurationMs(ms: number | undefined, what = "expireMs"): bigint {
    if (ms === undefined) return 0n;
    if (!(ms > 0 && ms < Infinity))
        throw fail("INVALID_ARGUMENT", `${what} = ${ms} is not a valid duration: use milliseconds, more than 0`);
    return BigInt(Math.ceil(ms));
}

/** A dictionary with text keys also accepts the bytes that a scan yields for a key that is not UTF-8. */
function encodeKey(entries: DictionaryStore, key: Key): Uint8Array {
    if (typeof key === "string" && !entries.binary) return encodeText(key, "the key", entries.strictValues);
    if (key instanceof Uint8Array && (entries.binary || typeof decodeText(key) !== "string")) return Buffer.from(key);
    throw new TypeError(`keys of ${entries.name} are ${entries.binary ? "Uint8Arrays" : "strings"}`);
}

/** Like encodeKey(), but returns an ASCII key as it is. */
function encodeBatchKey(entries: DictionaryStore, key: Key): Content {
    return typeof key === "string" && !entries.binary && isAscii(key) ? key : encodeKey(entries, key);
}

/** Encodes the value of a batch's item. An INVALID_ARGUMENT error names its key. */
function encodeBatchValue(entries: DictionaryStore, key: Key, value: unknown): ReturnType<typeof encodeInPlace> {
    try {
        return encodeInPlace(value, entries.strictValues);
    } catch (error) {
        if (!(error instanceof Error) || !hasStatus(error, "INVALID_ARGUMENT")) throw error;
        const text = typeof key === "string" ? key : new TextDecoder().decode(key);
        throw fail("INVALID_ARGUMENT", `key ${JSON.stringify(text)}: ${error.message}`);
    }
}

/** A single key is iterable too, and would be taken for a list of characters or bytes. */
function listKeys<K extends Key>(keys: Iterable<K>): K[] {
    if (typeof keys === "string" || keys instanceof Uint8Array || typeof keys?.[Symbol.iterator] !== "function")
        throw new TypeError("pass the keys as an array, or another iterable");
    return [...keys];
}

function encodeDelta(delta: Integer): DictAdd["delta"] {
    if (typeof delta !== "number" && typeof delta !== "bigint") throw new TypeError(`${String(delta)} is not a number`);
    if (typeof delta === "number" && !Number.isFinite(delta))
        throw fail(
            "INVALID_ARGUMENT",
            `adding ${delta} would destroy the number; nothing was changed: add a finite one`,
        );
    return encode(delta) as DictAdd["delta"];
}

/** @internal Throws a TypeError if the last argument of add() is its amount, and is undefined, as from a missing property. */
export function checkDeltaGiven(given: IArguments, index: number): void {
    if (given.length === index + 1 && given[index] === undefined)
        throw new TypeError("the amount of add() is undefined: pass a number, or omit it to add 1");
}

/** Returns the entries of any object that is not iterable, for setMany(). */
function ownEntries(object: object): [string, unknown][] {
    const entries = Object.entries(object);
    if (entries.length === 0 && (object.constructor?.name ?? "Object") !== "Object")
        throw new TypeError(
            `setMany() finds no entries in a value ${describe(object)}: pass a Map, pairs, or a plain object`,
        );
    return entries;
}

function toVersion(version: Integer): bigint {
    const exact = toBigInt(version, "the version");
    if (BigInt.asUintN(64, exact) !== exact)
        throw fail(
            "INVALID_ARGUMENT",
            `${exact} is not a version: use one that entry() has returned, or 0n for a missing key`,
        );
    return exact;
}

function toCondition({ifAbsent, ifPresent, ifVersion}: SetOptions): DictPut["only"] {
    if (ifAbsent && ifPresent)
        throw fail("INVALID_ARGUMENT", "ifAbsent cannot be combined with ifPresent: use one condition");
    if (ifVersion === undefined)
        return ifAbsent
            ? {case: "ifAbsent", value: true}
            : ifPresent
              ? {case: "ifPresent", value: true}
              : {case: undefined};
    if (ifAbsent || ifPresent)
        throw fail("INVALID_ARGUMENT", "ifVersion cannot be combined with ifAbsent or ifPresent: use one condition");
    const version = toVersion(ifVersion);
    return version === 0n ? {case: "ifAbsent", value: true} : {case: "ifVersion", value: version};
}

/** Returns the result of `change`. Errors: TypeError if that is the result of push() or unshift() on the old value. */
async function applyChange<Value>(
    change: (value: Value | undefined) => Value | PromiseLike<Value>,
    old: Value | undefined,
): Promise<Value> {
    const oldLength = Array.isArray(old) ? old.length : 0,
        value = await change(old);
    if (Array.isArray(old) && old.length > oldLength && value === old.length)
        throw new TypeError("the function for update() returned the array's new length: return the array itself");
    return value;
}

function toTtlMs({leftMs}: DictEntry): number {
    return leftMs === 0n ? Infinity : Number(leftMs);
}

// ---- dictionaries ----

/** A key-value store in the grid, shared by clients in all languages. Open one with {@link Grid.dict} or {@link
 *  Grid.cache}. It has the methods of a `Map`, but they return promises, and {@link count} replaces `size`.
 *
 *  Values are strings, numbers, bigints, Uint8Arrays, or anything that JSON can represent, up to 16 MiB. Reads return a
 *  copy: to change a value, store it again. Integers have 64 bits; those beyond 2^53 are returned as bigints, even
 *  inside objects and arrays. A Date is returned as its ISO string. Other values are refused; see `strictValues`.
 *
 *  Each single-key method is atomic and is never applied twice, even if a server is killed. Errors: McompError, whose
 *  `isOutcomeUnknown` shows whether the change may have been applied; TypeError for keys and values of other types. */
export class Dictionary<Value = unknown, K extends Key = string> {
    /** @internal Use {@link Grid.dict} or {@link Grid.cache}. */
    constructor(
        /** @internal */
        protected readonly store: DictionaryStore,
    ) {}

    private async applyStep(key: K, step: StepOp, options: CallOptions): Promise<StepResult> {
        try {
            return await this.store.step(step, options);
        } catch (error) {
            throw this.translateRefusal(key, error);
        }
    }

    private translateRefusal(key: K, error: unknown): unknown {
        if (!(error instanceof StepRefusedError)) return error;
        return error.refusal === Refusal.RANGE
            ? fail(
                  "INVALID_ARGUMENT",
                  `the sum at ${String(key)} does not fit into 64 bits, or is not finite; nothing was changed`,
              )
            : fail(
                  "FAILED_PRECONDITION",
                  `the value at ${String(key)} is not a number of this type; nothing was changed: ` +
                      "only integers up to 2^53 mix with reals",
              );
    }

    /** @internal */
    protected lookUp(key: K, options: CallOptions): Promise<DictGetResult | undefined> {
        const encodedKey = encodeKey(this.store, key);
        return this.store.query<DictGetResult>(
            ({part}) => ({case: "dictGet", value: {part, key: encodedKey}}),
            "dictGet",
            options,
            encodedKey,
        );
    }

    /** Returns the key's value, or undefined if the key does not exist. */
    async get(key: K, options: CallOptions = {}): Promise<Value | undefined> {
        checkOptions("get", options);
        const entry = (await this.lookUp(key, options))?.entry;
        return entry && (decode(entry.value) as Value);
    }

    /** Returns a view that serves repeated reads from this process's memory. A result was current at most `maxAgeMs`
     *  ago, and reflects all writes that have completed through this Grid. All views of a dictionary on one Grid share
     *  one near cache, so it is fine to call this for each request. */
    cached(options: NearCacheOptions): CachedDictionary<Value, K> {
        return new CachedDictionary(this.store, options);
    }

    /** Returns the key's value with its version and time to live, or undefined if the key does not exist. */
    async entry(key: K, options: CallOptions = {}): Promise<Entry<Value> | undefined> {
        checkOptions("entry", options);
        const entry = (await this.lookUp(key, options))?.entry;
        return entry && {value: decode(entry.value) as Value, version: entry.version, ttlMs: toTtlMs(entry)};
    }

    /** Returns the milliseconds until the key expires, Infinity if it never does, or undefined if it does not exist. */
    async ttlMs(key: K, options: CallOptions = {}): Promise<number | undefined> {
        checkOptions("ttlMs", options);
        const entry = (await this.lookUp(key, options))?.entry;
        return entry && toTtlMs(entry);
    }

    /** Returns true if the key exists. */
    async has(key: K, options: CallOptions = {}): Promise<boolean> {
        checkOptions("has", options);
        return (await this.lookUp(key, options))?.entry !== undefined;
    }

    /** Stores a value, replacing any existing one. Returns false if `ifAbsent`, `ifPresent` or `ifVersion` prevented
     *  that. */
    async set(key: K, value: Value, options: SetOptions = {}): Promise<boolean> {
        checkOptions("set", options, OPTIONS.set);
        try {
            await this.store.step(this.putStep(key, value, options), options);
            return true;
        } catch (error) {
            if (error instanceof StepRefusedError) return false;
            throw error;
        }
    }

    private putStep(key: K, value: Value, options: SetOptions): StepOp {
        const {expireMs = this.store.expireMs, keepExpiry} = options;
        // a literal, because create() would dominate the cost of set()
        const put: DictPut = {
            $typeName: "mcomp.v1.DictPut",
            key: encodeKey(this.store, key),
            value: {$typeName: "mcomp.v1.Value", value: encode(value, this.store.strictValues)},
            expireMs: toDurationMs(expireMs),
            only: toCondition(options),
            wantBefore: false,
        };
        return {case: keepExpiry ? "dictPutKeepExpiry" : "dictPut", value: put};
    }

    private toItem(key: K, step: StepOp, value: StepItem["value"], hasVersion = false): StepItem {
        return {structure: this.store, step, text: `${String(key)} of ${this.store.name}`, value, hasVersion};
    }

    /** @internal Returns the transaction step for set(). The next three methods do the same for add(), delete() and
     *  Transaction.check(). */
    setStep(key: K, value: Value, options: SetOptions): StepItem {
        return this.toItem(key, this.putStep(key, value, options), () => true, options.ifVersion !== undefined);
    }

    /** @internal */
    addStep(key: K, delta: Integer, {expireMs = this.store.expireMs, ifPresent}: AddOptions): StepItem {
        const add: DictAdd = {
            $typeName: "mcomp.v1.DictAdd",
            key: encodeKey(this.store, key),
            delta: encodeDelta(delta),
            expireMs: toDurationMs(expireMs),
        };
        return this.toItem(key, {case: ifPresent ? "dictAddIfPresent" : "dictAdd", value: add}, ({sum}) => decode(sum));
    }

    /** @internal */
    deleteStep(key: K, {ifVersion}: DeleteOptions): StepItem {
        const version = ifVersion === undefined ? undefined : toVersion(ifVersion);
        if (version === 0n)
            // for DictRemove, 0 means any version
            return {...this.checkStep(key, 0n), value: () => false};
        const remove = create(DictRemoveSchema, {key: encodeKey(this.store, key), ifVersion: version});
        return this.toItem(key, {case: "dictRemove", value: remove}, ({found}) => found, version !== undefined);
    }

    /** @internal */
    checkStep(key: K, version: Integer): StepItem {
        const check = create(DictCheckSchema, {key: encodeKey(this.store, key), ifVersion: toVersion(version)});
        return this.toItem(key, {case: "dictCheck", value: check}, () => true, true);
    }

    /** Removes a key. Returns true if it existed, and had the version `ifVersion` if that is given. */
    async delete(key: K, options: DeleteOptions = {}): Promise<boolean> {
        checkOptions("delete", options, OPTIONS.delete, arguments[2]); // eslint-disable-line prefer-rest-params
        return (await this.store.tryStep(this.deleteStep(key, options).step, options))?.found ?? false;
    }

    /** Replaces a value with the result of `change`, which gets undefined if the key does not exist. Returns the new
     *  value. If another client changes the entry meanwhile, `change` is called again. The entry keeps its expiry
     *  unless `expireMs` is given. A grid handle's updates of one key run one after another, so `change` must not
     *  update the same key. Errors: ABORTED if conflicts last until the timeout. */
    async update(
        key: K,
        change: (value: Value | undefined) => Value | PromiseLike<Value>,
        options: ExpireOptions = {},
    ): Promise<Value> {
        checkOptions("update", options, OPTIONS.expire);
        const {timeoutMs, signal, expireMs} = options,
            timed = withDeadline<TimedOptions>({timeoutMs, signal}, this.store.access.defaultMs);
        return await queueUpdate(this.store.access, this.store.name, encodeKey(this.store, key), timed, async () => {
            for (let attempts = 1; ; attempts++) {
                const entry = await this.entry(key, {timeoutMs, signal}),
                    value = await applyChange(change, entry?.value);
                if (
                    await this.set(key, value, {
                        timeoutMs,
                        signal,
                        expireMs,
                        ifVersion: entry?.version ?? 0n,
                        keepExpiry: entry && expireMs === undefined,
                    })
                )
                    return value;
                if (now() >= timed[DEADLINE]!.at)
                    throw fail(
                        "ABORTED",
                        `other clients kept changing ${String(key)} of ${this.store.name}; nothing was changed; attempts: ${attempts}`,
                    );
                await pause(this.store.access, backoff(attempts, UPDATE_PAUSE_MS, UPDATE_PAUSE_MAX_MS), signal);
            }
        });
    }

    /** Atomically removes a key and returns its value, or undefined if it did not exist. Only one client gets the
     *  value. */
    async pop(key: K, options: CallOptions = {}): Promise<Value | undefined> {
        checkOptions("pop", options);
        const remove = create(DictRemoveSchema, {key: encodeKey(this.store, key), wantBefore: true});
        const {found, entry} = await this.applyStep(key, {case: "dictRemove", value: remove}, options);
        return found ? (decode(entry?.value) as Value) : undefined;
    }

    /** Adds to a number and returns the sum. A missing key counts as 0, and `expireMs` applies only in that case. With
     *  `ifPresent`, a missing key stays missing and the result is undefined. Errors: FAILED_PRECONDITION if the value
     *  is not a number, or an integer beyond 2^53 meets a real; INVALID_ARGUMENT if the sum overflows 64 bits, or
     *  `delta` is not finite. */
    add(key: K, delta?: Integer, options?: ExpireOptions & {readonly ifPresent?: false | undefined}): Promise<Integer>;
    add(key: K, delta: Integer | undefined, options: AddOptions): Promise<Integer | undefined>;
    async add(key: K, delta: Integer = 1, options: AddOptions = {}): Promise<Integer | undefined> {
        checkOptions("add", options, OPTIONS.add);
        checkDeltaGiven(arguments, 1); // eslint-disable-line prefer-rest-params
        const {expireMs = this.store.expireMs, ifPresent} = options;
        const value = encodeDelta(delta),
            encodedKey = encodeKey(this.store, key),
            ttlMs = toDurationMs(expireMs);
        const add: DictAdd = {$typeName: "mcomp.v1.DictAdd", key: encodedKey, delta: value, expireMs: ttlMs};
        const step: StepOp = {case: ifPresent ? "dictAddIfPresent" : "dictAdd", value: add};
        try {
            return decode((await this.store.step(step, options)).sum) as Integer;
        } catch (error) {
            if (error instanceof StepRefusedError && error.refusal === Refusal.ABSENT) return undefined;
            throw this.translateRefusal(key, error);
        }
    }

    /** Sets an entry to expire `expireMs` from now. Returns its value, or undefined if the key does not exist. */
    async renew(
        key: K,
        expireMs: number | undefined = this.store.expireMs,
        options: CallOptions = {},
    ): Promise<Value | undefined> {
        checkOptions("renew", options);
        if (expireMs === undefined)
            throw new TypeError("renew() needs a duration: pass one, or use persist() to remove the expiry");
        checkDuration("expireMs", expireMs);
        const renew = create(DictRenewSchema, {key: encodeKey(this.store, key), expireMs: toDurationMs(expireMs)});
        const {found, entry} = await this.applyStep(key, {case: "dictRenew", value: renew}, options);
        return found ? (decode(entry?.value) as Value) : undefined;
    }

    /** Removes a key's expiry, also in a dictionary with a default `expireMs`. Returns true if the key exists. */
    async persist(key: K, options: CallOptions = {}): Promise<boolean> {
        checkOptions("persist", options);
        return (
            await this.applyStep(
                key,
                {case: "dictRenew", value: create(DictRenewSchema, {key: encodeKey(this.store, key)})},
                options,
            )
        ).found;
    }

    /** Returns the number of entries that have not expired. */
    async count(options: CallOptions = {}): Promise<number> {
        checkOptions("count", options);
        return await this.store.count(options);
    }

    /** Removes all keys, atomically in each part of the dictionary. Keys that other clients add meanwhile may
     *  remain. */
    async clear(options: CallOptions = {}): Promise<void> {
        checkOptions("clear", options);
        await this.store.clear(options);
    }

    /** Deletes the dictionary, if it exists, and frees its memory. Using it again creates an empty one.
     *  Errors: FAILED_PRECONDITION for a cache whose name is that of a plain dictionary. */
    async drop(options: CallOptions = {}): Promise<void> {
        checkOptions("drop", options);
        await this.store.drop(options);
    }

    // ---- batches ----

    /** Returns the values of those keys that exist, with one round trip for each node. Each key is read atomically, but
     *  not all at the same instant. */
    async getMany(keys: Iterable<K>, options: CallOptions = {}): Promise<Map<K, Value>> {
        checkOptions("getMany", options);
        const list = listKeys(keys),
            batch = new Batch(this.store, "dictGetMany"),
            found = new Map<K, Value>();
        for (const key of list) batch.add(encodeBatchKey(this.store, key));
        await batch.run(options);
        for (let i = 0; i < list.length; i++) {
            if (batch.values[i] !== undefined) found.set(list[i]!, batch.values[i] as Value);
        }
        return found;
    }

    /** Stores the entries of a Map, an array of pairs or a plain object, with one round trip for each node. If a key
     *  repeats, its last value wins.
     *
     *  All entries are validated first. After any other error, some may have been stored. If a response is lost, the
     *  call fails with `isOutcomeUnknown`, unless the grid has `retryWrites`. */
    async setMany(
        entries: Iterable<readonly [K, Value]> | (K extends string ? Readonly<Record<string, Value>> : never),
        options: ExpireOptions = {},
    ): Promise<void> {
        checkOptions("setMany", options, OPTIONS.expire, arguments[2]); // eslint-disable-line prefer-rest-params
        const {expireMs = this.store.expireMs} = options,
            batch = new Batch(this.store, "dictPutMany", toDurationMs(expireMs));
        if (typeof entries !== "object" || entries === null)
            throw new TypeError("pass the entries as a Map, an array of [key, value] pairs, or an object");
        if (!(Symbol.iterator in entries) && (Symbol.asyncIterator in entries || typeof entries["then"] === "function"))
            throw new TypeError("the entries are not there yet: await the promise, or collect them with `for await`");
        for (const entry of (Symbol.iterator in entries ? entries : ownEntries(entries)) as Iterable<unknown>) {
            if (!Array.isArray(entry)) throw new TypeError("each entry must be a pair [key, value]");
            const key = entry[0] as Key;
            batch.add(encodeBatchKey(this.store, key), encodeBatchValue(this.store, key, entry[1]));
        }
        await batch.run(options);
    }

    /** Removes keys, and returns how many of them existed. Errors are as for {@link setMany}. */
    async deleteMany(keys: Iterable<K>, options: CallOptions = {}): Promise<number> {
        checkOptions("deleteMany", options, OPTIONS.call, arguments[2]); // eslint-disable-line prefer-rest-params
        const batch = new Batch(this.store, "dictRemoveMany");
        for (const key of listKeys(keys)) batch.add(encodeBatchKey(this.store, key));
        await batch.run(options);
        return batch.found;
    }

    // ---- iteration ----

    private async *scan(
        onlyKeys: boolean,
        prefix: Key = "",
        options: CallOptions,
    ): AsyncGenerator<[K, Value], void, undefined> {
        if (typeof prefix !== "string" && !(prefix instanceof Uint8Array))
            throw new TypeError("a prefix is a string or a Uint8Array");
        for await (const entries of this.store.scan(
            onlyKeys,
            typeof prefix === "string" ? encodeText(prefix, "the prefix", true) : Buffer.from(prefix),
            options,
        )) {
            for (const {key, value} of entries)
                yield [
                    (this.store.binary ? Buffer.from(key) : decodeText(key)) as K,
                    (onlyKeys ? undefined : decode(value)) as Value,
                ];
        }
    }

    /** Iterates over all entries, fetching about 64 KB per request. A key that exists throughout the scan is returned
     *  exactly once, even while other clients change the dictionary. */
    entries(options: ScanOptions = {}): AsyncGenerator<[K, Value], void, undefined> {
        checkOptions("entries", options, OPTIONS.scan);
        return this.scan(false, options.prefix, options);
    }

    /** Iterates over all keys, with the guarantees of {@link entries}. */
    async *keys(options: ScanOptions = {}): AsyncGenerator<K, void, undefined> {
        checkOptions("keys", options, OPTIONS.scan);
        for await (const [key] of this.scan(true, options.prefix, options)) yield key;
    }

    /** Iterates over all values, with the guarantees of {@link entries}. */
    async *values(options: ScanOptions = {}): AsyncGenerator<Value, void, undefined> {
        checkOptions("values", options, OPTIONS.scan);
        for await (const [, value] of this.scan(false, options.prefix, options)) yield value;
    }

    /** Calls `visit` for each entry, in the order of {@link entries}. If it returns a promise, that is awaited before
     *  the next call. */
    async forEach(visit: (value: Value, key: K, dictionary: this) => unknown, thisArg?: unknown): Promise<void> {
        for await (const [key, value] of this.entries()) await visit.call(thisArg, value, key, this);
    }

    /** Supports `for await (const [key, value] of sessions)`. */
    [Symbol.asyncIterator](): AsyncGenerator<[K, Value], void, undefined> {
        return this.entries();
    }
}

/** A dictionary whose `get`, `getMany` and `has` use a near cache. All other methods go to the grid. Its calls keep
 *  their order with those of the object whose {@link Dictionary.cached} created it. */
export class CachedDictionary<Value = unknown, K extends Key = string> extends Dictionary<Value, K> {
    private readonly reader: CachedReader;

    /** @internal */
    constructor(store: DictionaryStore, options: NearCacheOptions) {
        super(store);
        this.reader = new CachedReader(store, options);
    }

    private find(key: K): Reading | undefined {
        return this.reader.find(encodeBatchKey(this.store, key));
    }

    private async fetch(key: K, options: CallOptions): Promise<Reading> {
        const fill = this.reader.reserve(encodeKey(this.store, key));
        return fill((await this.lookUp(key, options))?.entry);
    }

    override async get(key: K, options: CallOptions = {}): Promise<Value | undefined> {
        checkOptions("get", options);
        return copyValue(this.find(key) ?? (await this.fetch(key, options))) as Value | undefined;
    }

    override async has(key: K, options: CallOptions = {}): Promise<boolean> {
        checkOptions("has", options);
        return (this.find(key) ?? (await this.fetch(key, options))).kind !== "absent";
    }

    override async getMany(keys: Iterable<K>, options: CallOptions = {}): Promise<Map<K, Value>> {
        checkOptions("getMany", options);
        const list = listKeys(keys),
            hits = list.map((key) => this.find(key)),
            missed = list.filter((_, i) => !hits[i]),
            fetched = missed.length > 0 ? await this.fetchMany(missed, options) : [],
            found = new Map<K, Value>();
        for (let i = 0, next = 0; i < list.length; i++) {
            const value = copyValue(hits[i] ?? fetched[next++]!);
            if (value !== undefined) found.set(list[i]!, value as Value);
        }
        return found;
    }

    private async fetchMany(keys: readonly K[], options: CallOptions): Promise<Reading[]> {
        const batch = new Batch(this.store, "dictGetMany", 0n, decodeEntries);
        const fills = keys.map((key) => {
            const encoded = encodeKey(this.store, key);
            batch.add(encoded);
            return this.reader.reserve(encoded);
        });
        await batch.run(options);
        return fills.map((fill, i) => fill(batch.values[i] as DictEntry | undefined));
    }

    /** Removes a key from the near cache, or all keys if none is given. The dictionary does not change. */
    invalidate(key?: K): void {
        this.store.nearCache()?.invalidate(key === undefined ? 0 : encodeKey(this.store, key));
    }

    /** Returns the counters of the near cache, which all views of this dictionary on this Grid share. */
    stats(): NearCacheStats {
        return this.reader.openCache().stats();
    }
}

function toAllowance({allowed, left, retryAfterMs}: AllowanceMessage): Allowance {
    return {allowed, left, retryAfterMs: Number(retryAfterMs)};
}

/** A per-key rate limiter. Open one with {@link Grid.limiter}. */
export class Limiter {
    /** @internal */
    constructor(
        private readonly entries: DictionaryStore,
        private readonly limit: number,
        private readonly perMs: number,
        private readonly strict: boolean,
    ) {}

    /** Deletes the limiter, if it exists, and frees its memory. Using it again creates an empty one. Other entries of
     *  the dictionary with its name stay. */
    async drop(options: CallOptions = {}): Promise<void> {
        checkOptions("drop", options);
        await this.entries.dropLimiter(options);
    }

    private request(key: string, count: number): DictAllow {
        checkInteger("the limit of a limiter", this.limit);
        checkInteger("the count for a limiter", count);
        return create(DictAllowSchema, {
            key: encodeKey(this.entries, key),
            count,
            limit: this.limit,
            periodMs: toDurationMs(this.perMs, "perMs"),
        });
    }

    /** Counts `count` requests against the key's limit, if they are within it. */
    async allow(key: string, count = 1, options: CallOptions = {}): Promise<Allowance> {
        checkOptions("allow", options);
        try {
            const {allowance} = await this.entries.step(
                {case: this.strict ? "dictAllowStrict" : "dictAllow", value: this.request(key, count)},
                options,
            );
            return toAllowance(allowance!);
        } catch (error) {
            if (error instanceof StepRefusedError)
                throw fail(
                    "FAILED_PRECONDITION",
                    `the value at ${key} does not belong to a limiter; nothing was changed`,
                );
            throw error;
        }
    }

    /** Returns whether {@link allow} would allow `count` requests. It counts nothing, so `left` includes them. */
    async peek(key: string, count = 1, options: CallOptions = {}): Promise<Allowance> {
        checkOptions("peek", options);
        const allow = this.request(key, count),
            {entries, strict} = this;
        const found = await entries.query<AllowanceMessage>(
            ({part}) => ({case: "dictPeek", value: {part, allow, strict}}),
            "dictPeek",
            options,
            allow.key,
        );
        if (found) return toAllowance(found);
        if (count > this.limit) throw fail("INVALID_ARGUMENT", `count ${count} exceeds the limit ${this.limit}`);
        return {allowed: true, left: this.limit, retryAfterMs: 0};
    }

    /** Forgets the key's requests, so that it has its whole limit again. */
    async reset(key: string, options: CallOptions = {}): Promise<void> {
        checkOptions("reset", options);
        if (!(await this.entries.resetLimit(encodeKey(this.entries, key), options)))
            throw fail(
                "FAILED_PRECONDITION",
                `the value at ${key} does not belong to a limiter; nothing was changed: to delete it, use grid.dict()`,
            );
    }
}
