// SPDX-License-Identifier: Apache-2.0
// Refuses unknown and misplaced options, since ignoring one could store or return the wrong data.
import {checkOptionValue} from "./arguments.js";
import {Epochs} from "./epochs.js";
import {editDistance} from "./suggest.js";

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
    snapshot: [...CALL, "label"],
    restore: [...CALL, "tables", "dtype"],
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
    read: [...CALL, "after", "waitMs", "skipGaps"],
    setStep: ["expireMs", ...CONDITIONS],
    addStep: ["expireMs", "ifPresent"],
    deleteStep: ["ifVersion"],
    putStep: ["delayMs", "key"],
    retryStep: ["delayMs", "error"],
};

/** The normalized names that other libraries give to options. */
const SYNONYMS = new Map([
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

/** Removes case, underscores and a unit from a name. */
function normalize(name: string): string {
    return name.toLowerCase().replace(/_|(ms|secs?|seconds)$/g, "");
}

/** Returns the one of `names` that an unknown option probably stands for. */
function findIntended(unknown: string, names: readonly string[]): string | undefined {
    const given = normalize(unknown);
    const typos = given.length > 4 ? 1 : 0;
    return names.find((name) => editDistance(given, normalize(name)) <= typos || SYNONYMS.get(name)?.includes(given));
}

function checkUnknown(call: string, name: string, value: unknown, names: readonly string[]): void {
    if (value === undefined || value === null) return;
    const intended = findIntended(name, names);
    const remedy = intended
        ? `use ${intended}${intended.endsWith("Ms") ? ", in milliseconds" : ""}`
        : `its options are ${names.join(", ")}`;
    throw new TypeError(`${call}() has no option "${name}": ${remedy}`);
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
        throw new TypeError(
            `${call}() got a value of type ${type} in place of its options: pass an object with any of ${names.join(", ")}`,
        );
    }
    if ((options as {epochs?: unknown} | null)?.epochs instanceof Epochs) return; // a region has checked these
    for (const name in options) {
        if (names.includes(name)) checkOptionValue(name, (options as Record<string, unknown>)[name]);
        // these two are internal
        else if (name !== "epochs" && name !== "releaseMs")
            checkUnknown(call, name, (options as Record<string, unknown>)[name], names);
    }
}
