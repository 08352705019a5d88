// SPDX-License-Identifier: Apache-2.0
// Enforces the setting strict_names on the names that a program passes. See docs/reference/names.md.
import {parseSize} from "./config.js";
import {fail} from "./errors.js";
import {isAlias, isPlainName, split} from "./names.js";
import {warnOnce} from "./warnings.js";

const ALIAS =
    "strict_names refuses this name, because it is the stored spelling of another: use the original name, or one " +
    'without ".-", "_._" and "_..". If you mean the stored spelling, open the grid with strictNames: false';
const PREFIX =
    "strict_names reserves dict/, dict-N/, jobs/ and log/ for the regions of structures: begin the name differently";
const SUFFIX = "strict_names reserves .dtype for the fields of arrays: end the name differently";
const OFFSET =
    "strict_names refuses this spelling of a lock's offset: use a decimal number without leading zeros. If it is " +
    "part of the name, add text after it";
const UNALIGNED =
    "the offset of a lock must be a multiple of 8. If the number is part of the name, add text after it, or set " +
    "strict_names in mcomp.cfg";

/** What a name is for. That of a structure includes the prefix. */
export type NameUse = "structure" | "newRegion" | "lock";

/** Returns the number in NAME+NUMBER. Only a plain name can have one, and a phone number is none. */
export function parseOffset(place: string): bigint | undefined {
    const plus = place.indexOf("+"),
        offset = plus > 0 && isPlainName(place.slice(0, plus)) ? parseSize(place.slice(plus + 1)) : undefined;
    return offset !== undefined && offset < 1n << 64n && !/:\+\d{10}/.test(place) ? offset : undefined;
}

/** Returns why a grid with this value of the setting refuses the name, if it does. */
function findRefusal(name: string, use: NameUse, isStrict: boolean): string | undefined {
    const offset = use === "lock" ? parseOffset(name) : undefined,
        hasOffset = offset !== undefined && offset % 8n === 0n;
    if (!isStrict) return offset !== undefined && !hasOffset ? UNALIGNED : undefined;
    const region = hasOffset ? name.slice(0, name.indexOf("+")) : name;
    if (isAlias(region)) return ALIAS;
    if (use === "structure") return undefined;
    const [prefix, , suffix] = split(name);
    if (prefix) return PREFIX;
    if (suffix && use === "newRegion") return SUFFIX;
    return hasOffset && name !== `${region}+${offset}` ? OFFSET : undefined;
}

/** The checks of one Grid. */
export class StrictNames {
    /** The setting in the last HelloResult, or undefined until a node has been contacted. */
    setting: boolean | undefined;
    private hasWarned = false;

    /** `isEnabled` is the option strictNames. */
    constructor(private readonly isEnabled: boolean) {}

    /** Returns true if check() is known to pass, and then warns of a stored spelling. */
    accept(name: string, use: NameUse): boolean {
        if (!this.isEnabled) return true;
        const ifStrict = findRefusal(name, use, true);
        if ((this.setting !== false && ifStrict) || (!this.setting && findRefusal(name, use, false))) return false;
        if (ifStrict === ALIAS && !this.hasWarned) {
            this.hasWarned = true;
            warnOnce(
                `${name} is the stored spelling of another name, and shares its data: set strict_names in mcomp.cfg ` +
                    "to refuse such names, or open the grid with strictNames: false if you mean it",
            );
        }
        return true;
    }

    /** Throws INVALID_ARGUMENT if the grid refuses the name. Calls `connect` if it must learn the setting. */
    async check(name: string, use: NameUse, connect: () => Promise<unknown>): Promise<void> {
        if (this.setting === undefined && !this.accept(name, use)) await connect();
        if (!this.accept(name, use)) throw fail("INVALID_ARGUMENT", findRefusal(name, use, this.setting!)!);
    }

    /** Checks the place NAME+0, after a lookup has found no region other than that of the lock NAME. */
    checkZeroOffset(name: string): void {
        if (this.isEnabled && this.setting)
            throw fail(
                "INVALID_ARGUMENT",
                `strict_names refuses ${name}+0, because it is the lock ${name}: omit +0, or add text after it`,
            );
    }
}
