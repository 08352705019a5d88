// SPDX-License-Identifier: Apache-2.0
// Detects unknown and misplaced options. Programs may pass objects that have other properties too, so these cause only
// a warning, unless ignoring them would store or return the wrong data.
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

/** Calls that remove or replace data in bulk. Any unknown option might have been meant to spare some of it. */
const BULK_CALLS = /^(clear|deleteMany|removeFailed|retryFailed|dropRegion|restoreSnapshot)$/;
/** Other calls that remove or overwrite data, and the option names that evidently restrict them. */
const CHANGING_CALLS = /^(set|setMany|update|add|delete|pop|renew|persist|reset|cancel|write|multi|commit)$/;
const RESTRICTION =
    /^(if|only|unless|expect)|^(nx|xx|gt|lt|cas|version|etag|revision|condition|when|where|filter|dryrun)$/;

/** Returns true if ignoring an option could destroy data that the caller meant to keep. */
function isRestriction(call: string, name: string, value: unknown): boolean {
    if (!CHANGING_CALLS.test(call)) return BULK_CALLS.test(call);
    return (value === false ? /^(overwrite|replace|upsert)$/ : RESTRICTION).test(normalize(name));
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
    if (options[name] === undefined) return;
    const intended = findIntended(name, names);
    const problem = `${call}() has no option "${name}"`;
    if (intended !== undefined && options[intended] === undefined) {
        report(
            CRITICAL.has(intended) || BULK_CALLS.test(call),
            problem,
            `use ${intended}${intended.endsWith("Ms") ? ", in milliseconds" : ""}`,
        );
    } else {
        report(isRestriction(call, name, options[name]), problem, `its options are ${names.join(", ")}`);
    }
}

/** Checks that a call's options are an object with only these properties. Errors: TypeError. */
export function checkOptions(call: string, options: unknown, names: readonly string[] = CALL): void {
    if (
        typeof options !== "object" ||
        options instanceof AbortSignal ||
        options instanceof Date ||
        options instanceof RegExp
    ) {
        const type = typeof options === "object" ? options.constructor.name : typeof options;
        report(
            (BULK_CALLS.test(call) && type !== "AbortSignal") ||
                (["number", "bigint", "string", "Date"].includes(type) && names.some((name) => CRITICAL.has(name))),
            `${call}() got a value of type ${type} in place of its options`,
            `pass an object with any of ${names.join(", ")}`,
        );
        return;
    }
    for (const name in options) {
        // the last two are internal
        if (!names.includes(name) && name !== "epochs" && name !== "releaseMs")
            reportUnknown(call, options as Record<string, unknown>, name, names);
    }
}
