// SPDX-License-Identifier: Apache-2.0
// Refuses the names that could reach the data of another name. See docs/reference/names.md.
import {parseSize} from "./config.js";
import type {Context} from "./context.js";
import {fail} from "./errors.js";
import {isAlias, isPlainName, split} from "./names.js";

const ALIAS =
    'this name is the stored spelling of another: use the original name, or one without ".-", "_._" and "_..". If you ' +
    "mean the stored spelling, open the grid with strictNames: false";
const PREFIX = "dict/, dict-N/, jobs/ and log/ are reserved for the regions of structures: begin the name differently";
const SUFFIX = ".dtype is reserved for the fields of arrays: end the name differently";
const OFFSET =
    "a lock's offset must be a decimal number without leading zeros. If it is part of the name, add text after it";

/** What a name is for. That of a structure includes the prefix. */
export type NameUse = "structure" | "newRegion" | "lock";

/** Returns the number in NAME+NUMBER. Only a plain name can have one, and a phone number is none. */
export function parseOffset(place: string): bigint | undefined {
    const plus = place.indexOf("+"),
        offset = plus > 0 && isPlainName(place.slice(0, plus)) ? parseSize(place.slice(plus + 1)) : undefined;
    return offset !== undefined && offset < 1n << 64n && !/:\+\d{10}/.test(place) ? offset : undefined;
}

/** Returns why the name is refused, or undefined if it is accepted. */
export function findRefusal({strictNames}: Context, name: string, use: NameUse): string | undefined {
    if (!strictNames) return undefined;
    const offset = use === "lock" ? parseOffset(name) : undefined,
        hasOffset = offset !== undefined && offset % 8n === 0n;
    const region = hasOffset ? name.slice(0, name.indexOf("+")) : name;
    if (isAlias(region)) return ALIAS;
    if (use === "structure") return undefined;
    const [prefix, , suffix] = split(name);
    if (prefix) return PREFIX;
    if (suffix && use === "newRegion") return SUFFIX;
    return hasOffset && name !== `${region}+${offset}` ? OFFSET : undefined;
}

/** Throws INVALID_ARGUMENT if the name is refused. */
export function checkSpelling(context: Context, name: string, use: NameUse): void {
    const refusal = findRefusal(context, name, use);
    if (refusal) throw fail("INVALID_ARGUMENT", refusal);
}
