// SPDX-License-Identifier: Apache-2.0
// Detects unknown and misplaced options. Programs may pass objects that have other properties too, so these cause only
// a warning, unless ignoring them would store or return the wrong data.
import {checkOptionValue} from "./arguments.js";
import {Epochs} from "./epochs.js";
import {editDistance} from "./suggest.js";
import {warnOnce} from "./warnings.js";

const CALL = ["timeoutMs", "signal"];
const CONDITIONS = ["ifAbsent", "ifPresent", "ifVersion", "keepExpiry"];
const CONNECT = [
    "timeoutMs",
    "connectTimeoutMs",
    "waitMs",
    "clientName",
    "sameMemory",
    "retryWrites",
    "protectStructures",
    "strictNames",
    "strictValues",
    "ca",
    "cert",
    "key",
];

/** The option names of each kind of call. */
export const OPTIONS = {
    call: CALL,
    signal: ["signal"],
    open: ["config", ...CONNECT],
    connect: CONNECT,
    commit: [...CALL, "attempts", "waitMs"],
    map: [...CALL, "sinceRound"],
    lock: [...CALL, "shared", "wait", "name", "leaseMs"],
    region: ["length", "type", "shape", "alignment", "node", "at", "orOpen"],
    dict: ["size", "nodes", "expireMs", "keys"],
    cached: ["maxAgeMs", "maxBytes"],
    limiter: ["perMs", "strict", "nodes"],
    expire: [...CALL, "expireMs"],
    set: [...CALL, "expireMs", ...CONDITIONS],
    add: [...CALL, "expireMs", "ifPresent"],
    delete: [...CALL, "ifVersion"],
    scan: [...CALL, "prefix"],
    jobs: ["size", "attempts", "leaseMs", "pauseMs", "backoff", "maxPauseMs", "onError"],
    worker: ["graceMs", "signal"],
    put: [...CALL, "delayMs", "key"],
    delay: [...CALL, "delayMs"],
    retry: [...CALL, "delayMs", "error"],
    take: [...CALL, "waitMs"],
    page: [...CALL, "limit", "cursor"],
    log: ["size"],
    read: [...CALL, "after", "waitMs"],
    setStep: ["expireMs", ...CONDITIONS],
    addStep: ["expireMs", "ifPresent"],
    deleteStep: ["ifVersion"],
    putStep: ["delayMs", "key"],
    retryStep: ["delayMs", "error"],
};

/** The options that decide what is stored or returned, with the normalized names that other libraries give them. */
const CRITICAL = new Map([
    ["expireMs", ["ttl", "ex", "px", "exat", "pxat", "expiry", "expiration", "expiresin", "expireat", "maxage"]],
    ["ifAbsent", ["nx", "ifnotexists", "condition"]],
    ["ifPresent", ["xx", "ifexists"]],
    ["ifVersion", ["cas", "version", "expectedversion", "ifmatch", "etag", "revision"]],
    ["keepExpiry", ["keepttl"]],
    ["delayMs", ["countdown", "eta", "runat"]],
    ["key", ["jobid", "deduplication"]],
    ["perMs", ["period", "window", "duration", "interval"]],
    ["prefix", ["match", "pattern"]],
    ["after", ["since"]],
]);

/** Calls that remove or replace data in bulk, and the option names that evidently spare some of it. */
const BULK_CALLS = /^(clear|deleteMany|removeFailed|retryFailed|dropRegion|restoreSnapshot)$/;
const SELECTION = new RegExp(
    "prefix|suffix|match|pattern|regex|filter|^(older|newer|before|after|since|until|except|exclude|dry)|" +
        "^(limit|count|max|(max|min)?age|grace|expired|keep|glob|startswith|namespace|predicate|range|from|to)$|" +
        "^(key|id|jobid|number|tag|node|region)s?$",
);
/** Other calls that remove or overwrite data, and the option names that evidently restrict both kinds. */
const CHANGING_CALLS = /^(set|setMany|update|add|delete|pop|renew|persist|reset|cancel|write|multi|commit)$/;
const RESTRICTION =
    /^(if|only|unless|expect)|^(nx|xx|gt|lt|cas|version|etag|revision|condition|when|where|filter|dryrun)$/;

/** Returns true if ignoring an option could destroy data that the caller meant to keep. */
function isRestriction(call: string, name: string, value: unknown): boolean {
    const given = normalize(name),
        isBulk = BULK_CALLS.test(call);
    if (!isBulk && !CHANGING_CALLS.test(call)) return false;
    if (value === false) return /^(overwrite|replace|upsert)$/.test(given);
    return RESTRICTION.test(given) || (isBulk && SELECTION.test(given));
}

/** Returns true if ignoring this value of an option changes the data. A duration of 0 is none, unlike version 0. */
function hasEffect(name: string, value: unknown): boolean {
    return CRITICAL.has(name) && value !== false && value !== "" && !(value === 0 && name.endsWith("Ms"));
}

/** Removes case, underscores and a unit from a name. */
function normalize(name: string): string {
    return name.toLowerCase().replace(/_|(ms|secs?|seconds)$/g, "");
}

/** Returns the one of `names` that an unknown option probably stands for. */
function findIntended(unknown: string, names: readonly string[]): string | undefined {
    const given = normalize(unknown);
    const typos = given.length > 4 ? 1 : 0;
    return names.find((name) => editDistance(given, normalize(name)) <= typos || CRITICAL.get(name)?.includes(given));
}

function report(isCritical: boolean, problem: string, remedy: string): void {
    if (isCritical) throw new TypeError(`${problem}: ${remedy}`);
    warnOnce(`${problem}, and ignores it: ${remedy}`);
}

function reportUnknown(call: string, options: Record<string, unknown>, name: string, names: readonly string[]): void {
    if (options[name] === undefined || options[name] === null) return;
    const intended = findIntended(name, names);
    const problem = `${call}() has no option "${name}"`;
    if (intended !== undefined && options[intended] === undefined) {
        report(
            hasEffect(intended, options[name]),
            problem,
            `use ${intended}${intended.endsWith("Ms") ? ", in milliseconds" : ""}`,
        );
    } else {
        report(isRestriction(call, name, options[name]), problem, `its options are ${names.join(", ")}`);
    }
}

/** Returns true for an object that is the value of an option, rather than a set of options. */
function isMisplacedValue(value: object): boolean {
    if (value.constructor === Object) return false; // the usual case, for which the tests below are slow
    return Array.isArray(value) || [AbortSignal, Date, RegExp, Promise, Map].some((type) => value instanceof type);
}

/** Checks that a call's options are an object with only these properties. `next` is the argument after them, if
 *  any: a collection there means that the method is a callback of map() or forEach(). Errors: TypeError. */
export function checkOptions(call: string, options: unknown, names: readonly string[] = CALL, next?: unknown): void {
    if (typeof next === "object" && Symbol.iterator in Object(next)) return;
    if (typeof options !== "object" || (options !== null && isMisplacedValue(options))) {
        const type = typeof options === "object" ? options.constructor.name : typeof options;
        report(
            (BULK_CALLS.test(call) && type !== "AbortSignal") ||
                (["number", "bigint", "string", "Date"].includes(type) && names.some((name) => CRITICAL.has(name))),
            `${call}() got a value of type ${type} in place of its options`,
            `pass an object with any of ${names.join(", ")}`,
        );
        return;
    }
    if ((options as {epochs?: unknown} | null)?.epochs instanceof Epochs) return; // a region has checked these
    for (const name in options) {
        if (names.includes(name)) checkOptionValue(name, (options as Record<string, unknown>)[name]);
        // these two are internal
        else if (name !== "epochs" && name !== "releaseMs")
            reportUnknown(call, options as Record<string, unknown>, name, names);
    }
}
