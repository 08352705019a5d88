// SPDX-License-Identifier: Apache-2.0
// Dictionaries, caches and limiters. A node executes each operation on an entry at one instant: docs/dictionaries.md.
import {create} from "@bufbuild/protobuf";
import {fail} from "../base/errors.js";
import type {Integer} from "../base/split.js";
import type {CallOptions} from "../conn/call.js";
import {type DictGetResult, type DictPut, DictAddSchema, DictAllowSchema, DictRemoveSchema, DictRenewSchema, Refusal,
    type StepResult} from "../gen/mcomp_pb.js";
import type {Entries} from "./entries.js";
import type {StepItem} from "./step_transaction.js";
import {Refused, type StepOf} from "./structure.js";
import {decode, decodeText, encode, encodeText} from "./values.js";

/** Of a dictionary: text, or bytes if it is opened with `keys: "bytes"`. */
export type Key = string | Uint8Array;

/** Options of {@link Grid.dict} and {@link Grid.cache}. */
export interface DictionaryOptions {
    /** Bytes of a new one, on all its nodes together. Default: a sixteenth of the free memory of each node, from 1 to 256 MiB. */
    readonly size?: Integer | undefined;
    /** Keep a new one on so many nodes, or on all, for more room and speed than one has. The key decides which of them has an entry. Default 1. */
    readonly nodes?: number | "all" | undefined;
    /** Milliseconds after which entries end that this object stores. Default: never. */
    readonly expireMs?: number | undefined;
    /** Default "text". */
    readonly keys?: "text" | "bytes" | undefined;
}

/** Options of {@link Dictionary.set}. */
export interface SetOptions extends CallOptions {
    /** Milliseconds after which the entry ends. Default: that of the dictionary. */
    readonly expireMs?: number | undefined;
    /** Store it only if there is no such key. */
    readonly ifAbsent?: boolean | undefined;
    /** Store it only if there is such a key. */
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

/** Answer of a {@link Limiter}. */
export interface Allowance {
    /** False: nothing was counted. */
    readonly allowed: boolean;
    /** So many more are allowed now. */
    readonly left: number;
    /** Milliseconds until it will be allowed, unless others are faster; 0: it was. */
    readonly retryAfterMs: number;
}

// ---- arguments ----

/** 0n: no end. */
function milliseconds(after: number | undefined, what = "expireMs"): bigint {
    if (after === undefined)
        return 0n;
    if (!(after > 0 && after < Infinity))
        throw fail("INVALID_ARGUMENT", `${what} = ${after} is no time: give milliseconds, more than 0`);
    return BigInt(Math.ceil(after));
}

/** A dictionary with text keys also accepts the bytes that a scan yields for a key that is not UTF-8. */
function encodeKey(entries: Entries, key: Key): Uint8Array {
    if (typeof key === "string" && !entries.binary)
        return encodeText(key, "the key");
    if (key instanceof Uint8Array && (entries.binary || typeof decodeText(key) !== "string"))
        return Buffer.from(key);
    throw new TypeError(`keys of ${entries.name} are ${entries.binary ? "Uint8Arrays" : "strings"}`);
}

// ---- dictionaries ----

/** Keys and values in the grid, made by {@link Grid.dict} and {@link Grid.cache}. Programs in all languages share it. It has the methods of a `Map`, with
 *  promises, and {@link count} in place of `size`.
 *
 *  Values are strings, numbers, bigints, Uint8Arrays, or anything that JSON can hold, up to 1 MiB. What you get is a copy: to change it, store it again.
 *  Integers have 64 bits; those beyond 2^53 come as bigints, also within objects and arrays. Maps, Sets and Dates are refused.
 *
 *  Each method that concerns one key takes effect at one instant, and once, also when a server is killed. Errors: McompError, whose `isOutcomeUnknown` tells
 *  whether it may have happened; TypeError for keys and values of other types. */
export class Dictionary<Value = unknown, K extends Key = string> {
    /** @internal Use {@link Grid.dict} or {@link Grid.cache}. */
    constructor(private readonly place: Entries) {}

    private async change(key: K, step: StepOf, options: CallOptions): Promise<StepResult> {
        try {
            return await this.place.step(step, options);
        } catch (error) {
            throw this.explain(key, error);
        }
    }

    private explain(key: K, error: unknown): unknown {
        if (!(error instanceof Refused))
            return error;
        return error.refusal === Refusal.RANGE ? fail("INVALID_ARGUMENT", `the sum at ${String(key)} does not fit into 64 bits; nothing was changed`)
            : fail("FAILED_PRECONDITION", `the value at ${String(key)} is not a number of this type; nothing was changed`);
    }

    /** The value; undefined: there is no such key. */
    async get(key: K, options: CallOptions = {}): Promise<Value | undefined> {
        const wanted = encodeKey(this.place, key);
        const {entry} = await this.place.look<DictGetResult>((part) => ({case: "dictGet", value: {part, key: wanted}}), "dictGet", options, wanted);
        return entry && decode(entry.value) as Value;
    }

    /** Is there such a key? */
    async has(key: K, options: CallOptions = {}): Promise<boolean> {
        return await this.get(key, options) !== undefined;
    }

    /** Store a value, in place of what is there. Returns whether it was stored: not if `ifAbsent` or `ifPresent` does not hold. */
    async set(key: K, value: Value, options: SetOptions = {}): Promise<boolean> {
        try {
            await this.place.step(this.put(key, value, options), options);
            return true;
        } catch (error) {
            if (error instanceof Refused)
                return false;
            throw error;
        }
    }

    private put(key: K, value: Value, {expireMs = this.place.expireMs, ifAbsent, ifPresent}: SetOptions): StepOf {
        const only: DictPut["only"] = ifAbsent ? {case: "ifAbsent", value: true} : ifPresent ? {case: "ifPresent", value: true} : {case: undefined};
        const put: DictPut = {$typeName: "mcomp.v1.DictPut", key: encodeKey(this.place, key), value: {$typeName: "mcomp.v1.Value", value: encode(value)},
            expireMs: milliseconds(expireMs), only, wantBefore: false}; // as create() makes it, which takes longer than all else here
        return {case: "dictPut", value: put};
    }

    /** @internal As a part of a transaction, like the next two. */
    setting(key: K, value: Value, options: SetOptions): StepItem {
        return {structure: this.place, step: this.put(key, value, options), text: `${String(key)} of ${this.place.name}`, value: () => true};
    }

    /** @internal */
    adding(key: K, delta: Integer, {expireMs = this.place.expireMs}: Pick<SetOptions, "expireMs">): StepItem {
        const by = encode(delta);
        if (by?.case !== "integer" && by?.case !== "real")
            throw new TypeError(`${String(delta)} is no number`);
        const add = create(DictAddSchema, {key: encodeKey(this.place, key), delta: by, expireMs: milliseconds(expireMs)});
        return {structure: this.place, step: {case: "dictAdd", value: add}, text: `${String(key)} of ${this.place.name}`, value: ({sum}) => decode(sum)};
    }

    /** @internal */
    deleting(key: K): StepItem {
        const remove = create(DictRemoveSchema, {key: encodeKey(this.place, key)});
        return {structure: this.place, step: {case: "dictRemove", value: remove}, text: `${String(key)} of ${this.place.name}`, value: ({found}) => found};
    }

    /** Remove a key. Returns whether it was there. */
    async delete(key: K, options: CallOptions = {}): Promise<boolean> {
        return (await this.change(key, {case: "dictRemove", value: create(DictRemoveSchema, {key: encodeKey(this.place, key)})}, options)).found;
    }

    /** Remove a key, and return its value; undefined: there was none. Only one program gets it. */
    async pop(key: K, options: CallOptions = {}): Promise<Value | undefined> {
        const remove = create(DictRemoveSchema, {key: encodeKey(this.place, key), wantBefore: true});
        const {found, entry} = await this.change(key, {case: "dictRemove", value: remove}, options);
        return found ? decode(entry?.value) as Value : undefined;
    }

    /** Add to a number, and return the sum. An absent key counts as 0, and only then gets an end.
     *  Errors: FAILED_PRECONDITION if the value is no number, or an integer and `delta` is none; INVALID_ARGUMENT if the sum does not fit into 64 bits. */
    async add(key: K, delta: Integer = 1, {expireMs = this.place.expireMs, ...options}: Omit<SetOptions, "ifAbsent" | "ifPresent"> = {}): Promise<Integer> {
        const value = encode(delta), wanted = encodeKey(this.place, key), end = milliseconds(expireMs);
        if (value?.case !== "integer" && value?.case !== "real")
            throw new TypeError(`${String(delta)} is no number`);
        const step = (by: typeof value): StepOf => ({case: "dictAdd", value: create(DictAddSchema, {key: wanted, delta: by, expireMs: end})});
        let result: StepResult;
        try {
            result = await this.place.step(step(value), options);
        } catch (error) {
            if (!(error instanceof Refused) || error.refusal !== Refusal.TYPE || value.case === "real" || typeof delta === "bigint")
                throw this.explain(key, error);
            result = await this.change(key, step({case: "real", value: Number(delta)}), options); // 1 is added to 0.5, too
        }
        return decode(result.sum) as Integer;
    }

    /** Let an entry end so many milliseconds from now, and return its value; undefined: there is no such key. */
    async renew(key: K, expireMs: number | undefined = this.place.expireMs, options: CallOptions = {}): Promise<Value | undefined> {
        const renew = create(DictRenewSchema, {key: encodeKey(this.place, key), expireMs: milliseconds(expireMs)});
        const {found, entry} = await this.change(key, {case: "dictRenew", value: renew}, options);
        return found ? decode(entry?.value) as Value : undefined;
    }

    /** Number of entries, without expired ones. */
    async count(options: CallOptions = {}): Promise<number> {
        return await this.place.count(options);
    }

    /** Remove all keys that are there now. Others may store new ones meanwhile, which stay. */
    async clear(options: CallOptions = {}): Promise<void> {
        for await (const key of this.keys(options))
            await this.delete(key, options);
    }

    // ---- all entries ----

    private async *scan(onlyKeys: boolean, options: CallOptions): AsyncGenerator<[K, Value], void, undefined> {
        for await (const entries of this.place.scan(onlyKeys, options)) {
            for (const {key, value} of entries)
                yield [(this.place.binary ? Buffer.from(key) : decodeText(key)) as K, (onlyKeys ? undefined : decode(value)) as Value];
        }
    }

    /** All entries, with a request for some 64 KB of them. Each key that is there all the time comes exactly once, even while others change the dictionary. */
    entries(options: CallOptions = {}): AsyncGenerator<[K, Value], void, undefined> {
        return this.scan(false, options);
    }

    /** As {@link entries}. */
    async *keys(options: CallOptions = {}): AsyncGenerator<K, void, undefined> {
        for await (const [key] of this.scan(true, options))
            yield key;
    }

    /** As {@link entries}. */
    async *values(options: CallOptions = {}): AsyncGenerator<Value, void, undefined> {
        for await (const [, value] of this.scan(false, options))
            yield value;
    }

    /** Call a function for each entry, as {@link entries} finds them. If it returns a promise, the next call waits for it. */
    async forEach(visit: (value: Value, key: K, dictionary: this) => unknown, thisArg?: unknown): Promise<void> {
        for await (const [key, value] of this.entries())
            await visit.call(thisArg, value, key, this);
    }

    /** `for await (const [key, value] of sessions)`. */
    [Symbol.asyncIterator](): AsyncGenerator<[K, Value], void, undefined> {
        return this.entries();
    }
}

/** A rate limit for each key; made by {@link Grid.limiter}. */
export class Limiter {
    /** @internal */
    constructor(private readonly entries: Entries, private readonly limit: number, private readonly perMs: number, private readonly strict: boolean) {}

    /** Count so many things, if the limit allows. */
    async allow(key: string, count = 1, options: CallOptions = {}): Promise<Allowance> {
        const allow = create(DictAllowSchema, {key: encodeKey(this.entries, key), count, limit: this.limit, periodMs: milliseconds(this.perMs, "perMs")});
        try {
            const {allowance} = await this.entries.step({case: this.strict ? "dictAllowStrict" : "dictAllow", value: allow}, options);
            return {allowed: allowance!.allowed, left: allowance!.left, retryAfterMs: Number(allowance!.retryAfterMs)};
        } catch (error) {
            if (error instanceof Refused)
                throw fail("FAILED_PRECONDITION", `the value at ${key} does not belong to a limiter; nothing was changed`);
            throw error;
        }
    }
}
