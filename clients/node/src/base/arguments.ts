// SPDX-License-Identifier: Apache-2.0
// Detects values that JavaScript would silently convert to something that the caller did not mean. Most cause only a
// warning, because a program may work in spite of them.
import {types} from "node:util";
import {warnOnce} from "./warnings.js";

const YEAR_MS = 365 * 86400000;

/** Describes a wrong value without its contents, so that a warning about it is emitted only once. */
export function describe(value: unknown): string {
    if (value === undefined || value === null || Number.isNaN(value)) return String(value);
    if (Number.isFinite(value) && !Number.isInteger(value)) return "a fraction";
    if (value === "") return "empty";
    if (types.isPromise(value)) return "a promise that was not awaited";
    return `of type ${typeof value === "object" ? (value.constructor?.name ?? "object") : typeof value}`;
}

function warn(what: string, value: unknown, remedy: string): void {
    warnOnce(`${what} is ${describe(value)}: ${remedy}`);
}

/** Returns true for a number other than NaN, or for its text, as from an environment variable. */
function isNumeric(value: unknown): boolean {
    return (typeof value === "number" || (typeof value === "string" && value !== "")) && !Number.isNaN(Number(value));
}

/** Warns about a name or key that is neither text nor a number. All calls with this mistake would share their data. */
export function checkName(what: string, name: unknown): void {
    if (typeof name === "string" ? name === "" : typeof name !== "bigint" && !Number.isFinite(name))
        warn(what, name, "pass a string that is not empty");
}

/** Warns about a duration that is not a number, or is evidently a point in time. The caller checks its range. */
export function checkDuration(what: string, ms: unknown): void {
    if (!isNumeric(ms)) warn(what, ms, "pass a duration in milliseconds");
    else if (Number(ms) > 10 * YEAR_MS && Math.abs(Number(ms) - Date.now() - 2 * YEAR_MS) < 3 * YEAR_MS)
        warnOnce(`${what} looks like a point in time, but is a duration of over 50 years: subtract Date.now()`);
}

export function checkInteger(what: string, value: unknown): void {
    if (!isNumeric(value) || Math.floor(Number(value)) !== Number(value)) warn(what, value, "pass an integer");
}

/** Checks the value of an option that the call knows. Errors: TypeError. */
export function checkOptionValue(name: string, value: unknown): void {
    if (value === undefined) {
        if (name === "ifVersion")
            warn(name, value, "the change is unconditional; use 0n for a missing key, or omit it");
        return;
    }
    switch (name) {
        case "signal":
            if (value && typeof (value as AbortSignal).addEventListener !== "function")
                throw new TypeError(`signal is ${describe(value)}: pass an AbortSignal, such as controller.signal`);
            return;
        case "delayMs":
            if (types.isDate(value) && value.getTime() > 10 * YEAR_MS)
                throw new TypeError("delayMs is a Date, which would delay the job for decades: pass date - Date.now()");
            return checkDuration(name, value ?? 0);
        case "expireMs":
        case "waitMs":
        case "perMs":
        case "pauseMs":
        case "maxPauseMs":
        case "graceMs":
            return checkDuration(name, value);
        case "attempts":
        case "node":
        case "sinceRound":
            return checkInteger(name, value);
        case "onError":
            if (value !== null && typeof value !== "function") warn(name, value, "pass a function");
            return;
        case "wait":
            if (typeof value !== "boolean") warn(name, value, "pass true or false, and a time limit as timeoutMs");
            return;
        case "ifAbsent":
        case "ifPresent":
        case "keepExpiry":
        case "shared":
        case "strict":
        case "orOpen":
        case "sameMemory":
        case "protectStructures":
        case "strictNames":
        case "retryWrites":
        case "strictValues":
        case "ignoreOutages":
            if (value && value !== true && value !== 1) warn(name, value, "that counts as true; pass true or false");
    }
}
