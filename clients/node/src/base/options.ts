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
    ["ifVersion", ["cas"]],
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
        report(CRITICAL.has(intended), problem, `use ${intended}${intended.endsWith("Ms") ? ", in milliseconds" : ""}`);
    } else {
        const wouldOverwrite = names === OPTIONS.expire && name.startsWith("if") && CONDITIONS.includes(name);
        report(wouldOverwrite && options[name] !== false, problem, `its options are ${names.join(", ")}`);
    }
}

/** Checks that a call's options are an object with only these properties. Errors: TypeError. */
export function checkOptions(call: string, options: unknown, names: readonly string[] = CALL): void {
    if (typeof options !== "object" || options instanceof AbortSignal || options instanceof Date) {
        const type = typeof options === "object" ? options.constructor.name : typeof options;
        report(
            ["number", "bigint", "string", "Date"].includes(type) && names.some((name) => CRITICAL.has(name)),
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
