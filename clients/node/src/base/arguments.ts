// SPDX-License-Identifier: Apache-2.0
// Detects values that JavaScript would silently convert to something that the caller did not mean.
import {types} from "node:util";
import {fail} from "./errors.js";

const YEAR_MS = 365 * 86400000;

/** Describes a wrong value for an error message, without its contents. */
export function describe(value: unknown): string {
    if (value === undefined || value === null || Number.isNaN(value)) return String(value);
    if (Number.isFinite(value) && !Number.isInteger(value)) return "a fraction";
    if (value === "") return "empty";
    if (types.isPromise(value)) return "a promise that was not awaited";
    return `of type ${typeof value === "object" ? (value.constructor?.name ?? "object") : typeof value}`;
}

function refuse(what: string, value: unknown, remedy: string): never {
    throw new TypeError(`${what} is ${describe(value)}: ${remedy}`);
}

/** Like refuse(), where a number is expected. A wrong number is INVALID_ARGUMENT, like one that is out of range. */
function refuseNumber(what: string, value: unknown, remedy: string): never {
    if (typeof value === "number") throw fail("INVALID_ARGUMENT", `${what} is ${describe(value)}: ${remedy}`);
    refuse(what, value, remedy);
}

/** Returns true for a number other than NaN, or for its text, as from an environment variable. */
function isNumeric(value: unknown): boolean {
    return (typeof value === "number" || (typeof value === "string" && value !== "")) && !Number.isNaN(Number(value));
}

/** Refuses a name or key that is neither text nor a number. All calls with this mistake would share their data. */
export function checkName(what: string, name: unknown): void {
    if (typeof name === "string" ? name === "" : typeof name !== "bigint" && !Number.isFinite(name))
        refuse(what, name, "pass a string that is not empty");
}

/** Refuses a duration that is not a number, or is evidently a point in time. The caller checks its range. */
export function checkDuration(what: string, ms: unknown): void {
    if (types.isDate(ms)) refuse(what, ms, "pass a duration in milliseconds, such as date - Date.now()");
    if (!isNumeric(ms)) refuseNumber(what, ms, "pass a duration in milliseconds");
    if (Number(ms) > 10 * YEAR_MS && Math.abs(Number(ms) - Date.now() - 2 * YEAR_MS) < 3 * YEAR_MS)
        throw fail(
            "INVALID_ARGUMENT",
            `${what} looks like a point in time, but must be a duration: subtract Date.now()`,
        );
}

export function checkInteger(what: string, value: unknown): void {
    if (!isNumeric(value) || Math.floor(Number(value)) !== Number(value)) refuseNumber(what, value, "pass an integer");
}

/** Checks the value of an option that the call knows. Errors: TypeError; McompError INVALID_ARGUMENT. */
export function checkOptionValue(name: string, value: unknown): void {
    if (value === undefined) {
        if (name === "ifVersion")
            refuse(name, value, "use 0n for a missing key, or omit the option for an unconditional change");
        return;
    }
    switch (name) {
        case "signal":
            if (value && typeof (value as AbortSignal).addEventListener !== "function")
                throw new TypeError(`signal is ${describe(value)}: pass an AbortSignal, such as controller.signal`);
            return;
        case "delayMs":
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
            if (value !== null && typeof value !== "function") refuse(name, value, "pass a function");
            return;
        case "wait":
            if (typeof value !== "boolean") refuse(name, value, "pass true or false, and a time limit as timeoutMs");
            return;
        case "ifAbsent":
        case "ifPresent":
        case "keepExpiry":
        case "shared":
        case "strict":
        case "skipGaps":
        case "orOpen":
        case "sameMemory":
        case "protectStructures":
        case "strictNames":
        case "retryWrites":
        case "strictValues":
        case "ignoreOutages":
            if (value && value !== true && value !== 1) refuse(name, value, "pass true or false");
    }
}
