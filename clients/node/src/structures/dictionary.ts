// SPDX-License-Identifier: Apache-2.0
// Dictionaries, caches and rate limiters. Nodes execute each operation on an entry atomically. See docs/use/dictionaries.md.
import {create} from "@bufbuild/protobuf";
import {fail} from "../base/errors.js";
import type {Integer} from "../base/split.js";
import type {CallOptions} from "../conn/call.js";
import {type DictGetResult, type DictPut, DictAddSchema, DictAllowSchema, DictRemoveSchema, DictRenewSchema, Refusal,
    type StepResult} from "../gen/mcomp_pb.js";
import type {DictionaryStore} from "./entries.js";
import type {StepItem} from "./step_transaction.js";
import {type StepOp, StepRefusedError} from "./structure.js";
import {decode, decodeText, encode, encodeText} from "./values.js";

/** A dictionary key: a string, or bytes if the dictionary was opened with `keys: "bytes"`. */
export type Key = string | Uint8Array;

/** Options of {@link Grid.dict} and {@link Grid.cache}. */
export interface DictionaryOptions {
    /** Initial size in bytes of a new dictionary, across all its nodes. A dictionary grows by itself. A cache keeps its size, by default a sixteenth of the
     *  node's free memory, from 1 to 256 MiB. */
    readonly size?: Integer | undefined;
    /** Number of nodes to spread a new dictionary over, for more throughput. An entry's key determines its node. Default 1. */
    readonly nodes?: number | "all" | undefined;
    /** Time to live, in milliseconds, of entries stored through this object. Default: no expiry. */
    readonly expireMs?: number | undefined;
    /** The type of the keys. Default "text". */
    readonly keys?: "text" | "bytes" | undefined;
}

/** Options of {@link Dictionary.set}. */
export interface SetOptions extends CallOptions {
    /** The entry's time to live in milliseconds. Default: the dictionary's `expireMs`. */
    readonly expireMs?: number | undefined;
    /** Store the value only if the key does not exist. */
    readonly ifAbsent?: boolean | undefined;
    /** Store the value only if the key exists. */
    readonly ifPresent?: boolean | undefined;
}

/** Options of {@link Grid.limiter}. */
export interface LimiterOptions {
    /** Length of a period in milliseconds. Default 1000. */
    readonly perMs?: number | undefined;
    /** Allow at most the limit in any period. Otherwise the limiter is a token bucket: the limit is the average for a period, and up to twice as many may be
     *  allowed within one. */
    readonly strict?: boolean | undefined;
    /** As in {@link DictionaryOptions}. */
    readonly nodes?: number | "all" | undefined;
}

/** Result of {@link Limiter.allow}. */
export interface Allowance {
    /** Whether the request is allowed. A denied request is not counted. */
    readonly allowed: boolean;
    /** Number of further requests that are allowed right now. */
    readonly left: number;
    /** Milliseconds until a denied request would be allowed, unless other clients use up the quota first. 0 if it was allowed. */
    readonly retryAfterMs: number;
}

// ---- arguments ----

/** Validates a duration and rounds it up. Returns 0n, which means no expiry, for undefined. */
function toDurationMs(ms: number | undefined, what = "expireMs"): bigint {
    if (ms === undefined)
        return 0n;
    if (!(ms > 0 && ms < Infinity))
        throw fail("INVALID_ARGUMENT", `${what} = ${ms} is not a valid duration: use milliseconds, more than 0`);
    return BigInt(Math.ceil(ms));
}

/** A dictionary with text keys also accepts the bytes that a scan yields for a key that is not UTF-8. */
function encodeKey(entries: DictionaryStore, key: Key): Uint8Array {
    if (typeof key === "string" && !entries.binary)
        return encodeText(key, "the key");
    if (key instanceof Uint8Array && (entries.binary || typeof decodeText(key) !== "string"))
        return Buffer.from(key);
    throw new TypeError(`keys of ${entries.name} are ${entries.binary ? "Uint8Arrays" : "strings"}`);
}

// ---- dictionaries ----

/** A key-value store in the grid, shared by clients in all languages. Open one with {@link Grid.dict} or {@link Grid.cache}. It has the methods of a `Map`, but
 *  they return promises, and {@link count} replaces `size`.
 *
 *  Values are strings, numbers, bigints, Uint8Arrays, or anything that JSON can represent, up to 1 MiB. Reads return a copy: to change a value, store it again.
 *  Integers have 64 bits; those beyond 2^53 are returned as bigints, even inside objects and arrays. Maps, Sets and Dates are rejected.
 *
 *  Each single-key method is atomic and is never applied twice, even if a server is killed. Errors: McompError, whose `isOutcomeUnknown` shows whether the
 *  change may have been applied; TypeError for keys and values of other types. */
export class Dictionary<Value = unknown, K extends Key = string> {
    /** @internal Use {@link Grid.dict} or {@link Grid.cache}. */
    constructor(private readonly store: DictionaryStore) {}

    private async applyStep(key: K, step: StepOp, options: CallOptions): Promise<StepResult> {
        try {
            return await this.store.step(step, options);
        } catch (error) {
            throw this.translateRefusal(key, error);
        }
    }

    private translateRefusal(key: K, error: unknown): unknown {
        if (!(error instanceof StepRefusedError))
            return error;
        return error.refusal === Refusal.RANGE ? fail("INVALID_ARGUMENT", `the sum at ${String(key)} does not fit into 64 bits; nothing was changed`)
            : fail("FAILED_PRECONDITION", `the value at ${String(key)} is not a number of this type; nothing was changed`);
    }

    /** Returns the key's value, or undefined if the key does not exist. */
    async get(key: K, options: CallOptions = {}): Promise<Value | undefined> {
        const encodedKey = encodeKey(this.store, key);
        const {entry} = await this.store.query<DictGetResult>(({part}) => ({case: "dictGet", value: {part, key: encodedKey}}), "dictGet", options, encodedKey);
        return entry && decode(entry.value) as Value;
    }

    /** Returns true if the key exists. */
    async has(key: K, options: CallOptions = {}): Promise<boolean> {
        return await this.get(key, options) !== undefined;
    }

    /** Stores a value, replacing any existing one. Returns false if `ifAbsent` or `ifPresent` prevented that. */
    async set(key: K, value: Value, options: SetOptions = {}): Promise<boolean> {
        try {
            await this.store.step(this.putStep(key, value, options), options);
            return true;
        } catch (error) {
            if (error instanceof StepRefusedError)
                return false;
            throw error;
        }
    }

    private putStep(key: K, value: Value, {expireMs = this.store.expireMs, ifAbsent, ifPresent}: SetOptions): StepOp {
        const only: DictPut["only"] = ifAbsent ? {case: "ifAbsent", value: true} : ifPresent ? {case: "ifPresent", value: true} : {case: undefined};
        const put: DictPut = {$typeName: "mcomp.v1.DictPut", key: encodeKey(this.store, key), value: {$typeName: "mcomp.v1.Value", value: encode(value)},
            expireMs: toDurationMs(expireMs), only, wantBefore: false}; // uses an object literal, because create() would dominate the cost of this call
        return {case: "dictPut", value: put};
    }

    /** @internal Returns the transaction step for set(). The next two methods do the same for add() and delete(). */
    setStep(key: K, value: Value, options: SetOptions): StepItem {
        return {structure: this.store, step: this.putStep(key, value, options), text: `${String(key)} of ${this.store.name}`, value: () => true};
    }

    /** @internal */
    addStep(key: K, delta: Integer, {expireMs = this.store.expireMs}: Pick<SetOptions, "expireMs">): StepItem {
        const amount = encode(delta);
        if (amount?.case !== "integer" && amount?.case !== "real")
            throw new TypeError(`${String(delta)} is not a number`);
        const add = create(DictAddSchema, {key: encodeKey(this.store, key), delta: amount, expireMs: toDurationMs(expireMs)});
        return {structure: this.store, step: {case: "dictAdd", value: add}, text: `${String(key)} of ${this.store.name}`, value: ({sum}) => decode(sum)};
    }

    /** @internal */
    deleteStep(key: K): StepItem {
        const remove = create(DictRemoveSchema, {key: encodeKey(this.store, key)});
        return {structure: this.store, step: {case: "dictRemove", value: remove}, text: `${String(key)} of ${this.store.name}`, value: ({found}) => found};
    }

    /** Removes a key. Returns true if it existed. */
    async delete(key: K, options: CallOptions = {}): Promise<boolean> {
        return (await this.applyStep(key, {case: "dictRemove", value: create(DictRemoveSchema, {key: encodeKey(this.store, key)})}, options)).found;
    }

    /** Atomically removes a key and returns its value, or undefined if it did not exist. Only one client gets the value. */
    async pop(key: K, options: CallOptions = {}): Promise<Value | undefined> {
        const remove = create(DictRemoveSchema, {key: encodeKey(this.store, key), wantBefore: true});
        const {found, entry} = await this.applyStep(key, {case: "dictRemove", value: remove}, options);
        return found ? decode(entry?.value) as Value : undefined;
    }

    /** Adds to a number and returns the sum. A missing key counts as 0, and `expireMs` applies only in that case. Errors: FAILED_PRECONDITION if the value is
     *  not a number, or is an integer while `delta` is not; INVALID_ARGUMENT if the sum overflows 64 bits. */
    async add(key: K, delta: Integer = 1, {expireMs = this.store.expireMs, ...options}: Omit<SetOptions, "ifAbsent" | "ifPresent"> = {}): Promise<Integer> {
        const value = encode(delta), encodedKey = encodeKey(this.store, key), ttlMs = toDurationMs(expireMs);
        if (value?.case !== "integer" && value?.case !== "real")
            throw new TypeError(`${String(delta)} is not a number`);
        const step = (amount: typeof value): StepOp => ({case: "dictAdd", value: create(DictAddSchema, {key: encodedKey, delta: amount, expireMs: ttlMs})});
        let result: StepResult;
        try {
            result = await this.store.step(step(value), options);
        } catch (error) {
            if (!(error instanceof StepRefusedError) || error.refusal !== Refusal.TYPE || value.case === "real" || typeof delta === "bigint")
                throw this.translateRefusal(key, error);
            result = await this.applyStep(key, step({case: "real", value: Number(delta)}), options); // retry as floating point, so that 1 can be added to 0.5
        }
        return decode(result.sum) as Integer;
    }

    /** Sets an entry to expire `expireMs` from now. Returns its value, or undefined if the key does not exist. */
    async renew(key: K, expireMs: number | undefined = this.store.expireMs, options: CallOptions = {}): Promise<Value | undefined> {
        const renew = create(DictRenewSchema, {key: encodeKey(this.store, key), expireMs: toDurationMs(expireMs)});
        const {found, entry} = await this.applyStep(key, {case: "dictRenew", value: renew}, options);
        return found ? decode(entry?.value) as Value : undefined;
    }

    /** Returns the number of entries that have not expired. */
    async count(options: CallOptions = {}): Promise<number> {
        return await this.store.count(options);
    }

    /** Removes all current keys. Keys that other clients add meanwhile may remain. */
    async clear(options: CallOptions = {}): Promise<void> {
        for await (const key of this.keys(options))
            await this.delete(key, options);
    }

    // ---- iteration ----

    private async *scan(onlyKeys: boolean, options: CallOptions): AsyncGenerator<[K, Value], void, undefined> {
        for await (const entries of this.store.scan(onlyKeys, options)) {
            for (const {key, value} of entries)
                yield [(this.store.binary ? Buffer.from(key) : decodeText(key)) as K, (onlyKeys ? undefined : decode(value)) as Value];
        }
    }

    /** Iterates over all entries, fetching about 64 KB per request. A key that exists throughout the scan is returned exactly once, even while other clients
     *  change the dictionary. */
    entries(options: CallOptions = {}): AsyncGenerator<[K, Value], void, undefined> {
        return this.scan(false, options);
    }

    /** Iterates over all keys, with the guarantees of {@link entries}. */
    async *keys(options: CallOptions = {}): AsyncGenerator<K, void, undefined> {
        for await (const [key] of this.scan(true, options))
            yield key;
    }

    /** Iterates over all values, with the guarantees of {@link entries}. */
    async *values(options: CallOptions = {}): AsyncGenerator<Value, void, undefined> {
        for await (const [, value] of this.scan(false, options))
            yield value;
    }

    /** Calls `visit` for each entry, in the order of {@link entries}. If it returns a promise, that is awaited before the next call. */
    async forEach(visit: (value: Value, key: K, dictionary: this) => unknown, thisArg?: unknown): Promise<void> {
        for await (const [key, value] of this.entries())
            await visit.call(thisArg, value, key, this);
    }

    /** Supports `for await (const [key, value] of sessions)`. */
    [Symbol.asyncIterator](): AsyncGenerator<[K, Value], void, undefined> {
        return this.entries();
    }
}

/** A per-key rate limiter. Open one with {@link Grid.limiter}. */
export class Limiter {
    /** @internal */
    constructor(private readonly entries: DictionaryStore, private readonly limit: number, private readonly perMs: number, private readonly strict: boolean) {}

    /** Counts `count` requests against the key's limit, if they are within it. */
    async allow(key: string, count = 1, options: CallOptions = {}): Promise<Allowance> {
        const allow = create(DictAllowSchema, {key: encodeKey(this.entries, key), count, limit: this.limit, periodMs: toDurationMs(this.perMs, "perMs")});
        try {
            const {allowance} = await this.entries.step({case: this.strict ? "dictAllowStrict" : "dictAllow", value: allow}, options);
            return {allowed: allowance!.allowed, left: allowance!.left, retryAfterMs: Number(allowance!.retryAfterMs)};
        } catch (error) {
            if (error instanceof StepRefusedError)
                throw fail("FAILED_PRECONDITION", `the value at ${key} does not belong to a limiter; nothing was changed`);
            throw error;
        }
    }
}
