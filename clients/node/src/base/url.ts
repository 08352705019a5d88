// SPDX-License-Identifier: Apache-2.0
// Parser for connection strings, such as mcomp://HOST:PORT,HOST:PORT/GRID?timeout=10s. See
// docs/reference/configuration.md.
import {formatEndpoint, toEndpoint} from "./config.js";
import {McompError} from "./errors.js";
import {editDistance} from "./suggest.js";

const SCHEME = /mcomp:\/\//i,
    NODES_MAX = 256,
    PATH_BYTES_MAX = 4095;
const DURATION_MAX_MS = 86400000; // ms: 24h
const UNITS = new Map([
    ["ms", 1],
    ["s", 1000],
    ["min", 60000],
    ["h", 3600000],
]);
/** Maps each option to its maximum length in bytes, or to 0 if it is a duration. */
const OPTIONS = new Map([
    ["timeout", 0],
    ["connect_timeout", 0],
    ["client_name", 64],
    ["ca", PATH_BYTES_MAX],
    ["cert", PATH_BYTES_MAX],
    ["key", PATH_BYTES_MAX],
]);

/** Certificate paths from a connection string. They take precedence over environment variables. */
export interface CertificateFiles {
    readonly ca?: string;
    readonly cert?: string;
    readonly key?: string;
}

/** A parsed connection string. */
export interface ConnectionString {
    readonly addresses: readonly string[];
    readonly grid?: string;
    /** The subset of GridOptions that a connection string can set. */
    readonly options: {timeoutMs?: number; connectTimeoutMs?: number; clientName?: string};
    readonly files: CertificateFiles;
}

function fail(text: string): never {
    throw new McompError({status: "INVALID_ARGUMENT", text});
}

/** Returns true if the text looks like a connection string, valid or not, rather than a path. */
export function isUrl(text: unknown): text is string {
    return typeof text === "string" && /^[^/]*:\/\//.test(text);
}

/** Parses `config` if it is a connection string, or `$MCOMP_URL` if `config` is undefined. Otherwise returns undefined.
 *  Errors: McompError INVALID_ARGUMENT. */
export function findUrl(config: unknown): ConnectionString | undefined {
    const {MCOMP_URL: variable} = process.env;
    if (config === undefined && variable) return parseUrl(variable, "MCOMP_URL");
    return isUrl(config) ? parseUrl(config) : undefined;
}

/** Parses a connection string. Error messages start with `name` and never quote the text, which might contain a
 *  password by mistake. */
export function parseUrl(text: string, name = "connection string"): ConnectionString {
    try {
        return parse(text);
    } catch (error) {
        return fail(`${name}: ${(error as Error).message}`);
    }
}

function checkText(text: string): void {
    if (text.includes("@"))
        fail(
            "it has a user or a password: mcomp uses certificates, whose files are named in ca, cert and key. In the name of a file, write @ as %40",
        );
    if (/[^!-~]|#/.test(text))
        fail("write spaces, # and characters outside ASCII as percent-encoded UTF-8, such as %20");
    if (/%(?![0-9A-Fa-f]{2})/.test(text)) fail("a % without two hexadecimal digits after it: write % itself as %25");
    let decoded = "\n";
    try {
        decoded = decodeURIComponent(text);
    } catch {
        // invalid UTF-8, which is rejected below
    }
    if (/\p{Cc}/u.test(decoded)) fail("its percent-encoded bytes are not text: write UTF-8 without control characters");
}

function parseAddresses(text: string): string[] {
    const found: string[] = [];
    for (const [i, item] of text.split(",").entries()) {
        const endpoint = toEndpoint(item);
        if (i === NODES_MAX) fail(`it has more than ${NODES_MAX} addresses`);
        if (!endpoint || endpoint.host === "0.0.0.0" || endpoint.host.split("%")[0] === "::")
            return fail(`address ${i + 1} is not valid: write HOST:PORT, or [IPv6]:PORT`);
        const address = formatEndpoint(endpoint),
            first = found.indexOf(address);
        if (first >= 0) fail(`address ${i + 1} is the same as address ${first + 1}`);
        found.push(address);
    }
    return found;
}

/** Returns a hint for an unknown option: the closest valid name if one is close enough, otherwise the list of
 *  options. */
function suggestOption(name: string): string {
    const distanceTo = (known: string) => editDistance(name, known);
    const nearest = [...OPTIONS.keys()].reduce((best, known) => (distanceTo(known) < distanceTo(best) ? known : best));
    return distanceTo(nearest) <= Math.max(1, Math.floor((name.length + 2) / 3))
        ? `did you mean ${nearest}?`
        : "write timeout, connect_timeout, client_name, ca, cert or key";
}

/** Parses a duration into milliseconds: "10s" is 10000. */
function parseDuration(name: string, text: string): number {
    const [, number, unit] = /^([0-9]+)(ms|s|min|h)$/.exec(text) ?? [],
        time = Number(number) * (UNITS.get(unit!) ?? 0);
    return time > 0 && time <= DURATION_MAX_MS
        ? time
        : fail(`${name} is not a time from 1ms to 24h: write it as in 500ms, 10s or 2min`);
}

function parseOptions(text: string): Map<string, string> {
    const found = new Map<string, string>();
    for (const [i, option] of text.split("&").entries()) {
        const [, name, encoded] =
            /^([A-Za-z0-9_-]{1,32})=(.+)$/.exec(option) ?? fail(`option ${i + 1} is not NAME=VALUE`);
        const bytes = OPTIONS.get(name!) ?? fail(`unknown option "${name}": ${suggestOption(name!)}`),
            value = decodeURIComponent(encoded!);
        if (found.has(name!)) fail(`${name} is given twice`);
        if (bytes === 0) parseDuration(name!, value);
        else if (Buffer.byteLength(value) > bytes) fail(`${name} is longer than ${bytes} bytes`);
        found.set(name!, value);
    }
    if (found.has("cert") !== found.has("key")) fail("cert and key belong together: give both");
    if (found.has("cert") && !found.has("ca"))
        fail("cert and key need ca, the file with the certificate of the grid's authority");
    return found;
}

/** Returns what follows the scheme. Ignores white space around the text, and one pair of quotes, which
 *  `docker run --env-file` keeps. */
function stripScheme(text: string): string {
    const bare = text.replace(/^[ \t\r\n]+|(?<![ \t\r\n])[ \t\r\n]+$/g, "").replace(/^(["'])([^]*)\1$/, "$2");
    const scheme = SCHEME.exec(bare) ?? fail("write mcomp://HOST:PORT");
    if (scheme.index > 0) fail("remove the text before mcomp://, such as a quote, a space or an invisible character");
    return bare.slice(scheme[0].length);
}

function parse(text: string): ConnectionString {
    const rest = stripScheme(text);
    checkText(rest);
    const [, hosts, name = "", query] = /^([^/?]*)(?:\/([^?]*))?(?:\?(.*))?$/.exec(rest)!;
    const addresses = parseAddresses(decodeURIComponent(hosts!)),
        grid = decodeURIComponent(name.replace(/(?<=.)\/$/, ""));
    if (grid && !/^[A-Za-z0-9_-][A-Za-z0-9._-]{0,63}$/.test(grid))
        fail("the part after / is not the name of a grid: write 1 to 64 of A-Z a-z 0-9 . _ -, without a dot in front");
    const options = query ? parseOptions(query.replace(/(?<=.)&$/, "")) : new Map<string, string>();
    const [timeout, connectTimeout, clientName, ca, cert, key] = [...OPTIONS.keys()].map((item) => options.get(item));
    return {
        addresses,
        ...(grid && {grid}),
        files: {...(ca && {ca}), ...(cert && {cert}), ...(key && {key})},
        options: {
            ...(timeout && {timeoutMs: parseDuration("timeout", timeout)}),
            ...(connectTimeout && {connectTimeoutMs: parseDuration("connect_timeout", connectTimeout)}),
            ...(clientName && {clientName}),
        },
    };
}
