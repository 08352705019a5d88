// SPDX-License-Identifier: Apache-2.0
// Converts between the names that users write and their stored spelling, as docs/reference/names.md specifies.
import {createHash} from "node:crypto";

export const STORED_NAME = /^[A-Za-z][A-Za-z0-9._/-]{0,63}$/;
export const NAME_BYTES_MAX = 255;
/** Where a structure with a hashed name keeps the full one. */
export const LABEL_AT = 768,
    LABEL_BYTES = 256;

const BODY_MAX = 55,
    STEM_MAX = 28,
    RECENT_MAX = 1024,
    SUFFIX = ".dtype";
const PREFIX = String.raw`(?:dict|jobs|log|dict-\d{1,3})/`,
    HASH = String.raw`[\w./:-]{1,28}_\.[_.]_[w-z\d_-][\w-]{22}`;
const STARTS_WITH_PREFIX = new RegExp(`^${PREFIX}`),
    LABELLED = new RegExp(`^${PREFIX}${HASH}$`),
    HASHED_BODY = /^(?:[A-Za-z].{0,27}_\._|Z.{0,27}_\.\.)_[w-z\d_-][\w-]{22}$/,
    HASH_OR_COMMAND = new RegExp(`'mcomp [^']*|(${PREFIX}|)(${HASH})`, "g");
/** Recently hashed names by their stored spelling, for error messages. */
const recent = new Map<string, string>();

/** A colon is stored as ".-", because a stored name has no colons. */
function escapeColons(name: string): string {
    return name.replaceAll(":", ".-");
}

/** Separates the prefix of a structure, or the suffix of an array's fields, from the rest of a name. */
export function split(name: string): [prefix: string, body: string, suffix: string] {
    const prefix = STARTS_WITH_PREFIX.exec(name)?.[0] ?? "",
        suffix = !prefix && name !== SUFFIX && name.endsWith(SUFFIX) ? SUFFIX : "";
    return [prefix, name.slice(prefix.length, name.length - suffix.length), suffix];
}

/** Returns true if the directory holds this name without encoding it. */
export function isPlainName(name: string): boolean {
    return STORED_NAME.test(escapeColons(name));
}

/** Returns true if a region or lock may have this name. */
export function isValidName(name: string): boolean {
    return (
        isPlainName(name) || (/^[^\p{Cc}\p{Cs}]+$/u.test(name) && Buffer.byteLength(split(name)[1]) <= NAME_BYTES_MAX)
    );
}

/** Returns the spelling that requests use. Plain and invalid names stay as they are. */
export function encodeName(name: string): string {
    if (isPlainName(name) || !isValidName(name)) return name;
    const [prefix, body, suffix] = split(name),
        [letter, marker] = /^[A-Za-z]/.test(body) ? ["", "_._"] : ["Z", "_.."];
    let stem = body.split(/\.-|[^\w./:-]/, 1)[0]!;
    let encoded = letter + stem + marker + Buffer.from(body.slice(stem.length)).toString("base64url");
    if (escapeColons(encoded).length > BODY_MAX) {
        stem = (letter + stem).slice(0, STEM_MAX);
        while (escapeColons(stem).length > STEM_MAX) stem = stem.slice(0, -1);
        encoded =
            stem +
            marker +
            Buffer.of(0xff, ...createHash("sha256").update(body).digest().subarray(0, 17)).toString("base64url");
        if (recent.size >= RECENT_MAX) recent.clear();
        recent.set(encoded, body);
    }
    return prefix + encoded + suffix;
}

/** Returns a name as the directory stores it. */
export function storedName(name: string): string {
    return escapeColons(encodeName(name));
}

/** Like storedName(), without the prefix of a structure. */
export function storedBody(region: string): string {
    return split(storedName(region))[1];
}

/** Returns a name in any spelling as the user wrote it, unless it is hashed. This package keeps and compares region
 *  names in this spelling. */
export function shownName(given: string): string {
    if (STORED_NAME.test(given) && !given.includes("_.")) return given.replaceAll(".-", ":");
    if (!isValidName(given)) return given;
    const name = encodeName(given).replaceAll(".-", ":"),
        [prefix, body, suffix] = split(name),
        match = /^(?:(.+)_\._|Z(.*)_\.\.)([\w-]*)$/.exec(body);
    if (!match) return name;
    const decoded = prefix + (match[1] ?? match[2]!) + Buffer.from(match[3]!, "base64url").toString() + suffix;
    return !match[3]!.startsWith("_") && encodeName(decoded) === name ? decoded : name;
}

/** Returns true if the name is the stored spelling of another, or has the form of a hashed one. */
export function isAlias(name: string): boolean {
    return /\.-|_\./.test(name) && isPlainName(name) && (shownName(name) !== name || HASHED_BODY.test(split(name)[1]));
}

/** Returns true for the hashed name of a structure. */
export function hasLabel(region: string): boolean {
    return LABELLED.test(region);
}

/** Returns the value for OpenPart.full_name. */
export function labelOf(region: string, name: string): string {
    return hasLabel(region) && escapeColons(name) !== storedBody(region) ? name : "";
}

/** Returns a structure's full name if the label matches its hashed name, and otherwise that. */
export function applyLabel(region: string, label: Buffer): string {
    const full = split(region)[0] + label.toString().split("\0", 1)[0]!;
    return encodeName(full) === region ? full : region;
}

/** Replaces recently hashed names in a message with the full ones, except in suggested commands. */
export function showNames(message: string): string {
    if (recent.size === 0) return message;
    return message.replace(HASH_OR_COMMAND, (word, prefix: string, body: string) =>
        recent.has(body) ? prefix + recent.get(body)! : word,
    );
}
