// SPDX-License-Identifier: Apache-2.0
// Connection strings: mcomp://HOST:PORT,HOST:PORT/GRID?timeout=10s. docs/configuration.md describes them.
import {formatEndpoint, toEndpoint} from "./config.js";
import {McompError} from "./errors.js";
import {distance} from "./suggest.js";

const SCHEME = /mcomp:\/\//i, NODES_MAX = 256, PATH_BYTES_MAX = 4095;
const TIME_MAX = 86400000; // ms: 24h
const UNITS = new Map([["ms", 1], ["s", 1000], ["min", 60000], ["h", 3600000]]);
/** Options, and how many bytes they have at most; 0: a time. */
const OPTIONS = new Map([["timeout", 0], ["connect_timeout", 0], ["client_name", 64], ["ca", PATH_BYTES_MAX], ["cert", PATH_BYTES_MAX],
    ["key", PATH_BYTES_MAX]]);

/** Files of certificates that a connection string names. They come before the environment. */
export interface CertificateFiles {
    readonly ca?: string;
    readonly cert?: string;
    readonly key?: string;
}

/** What a connection string says. */
export interface ConnectionString {
    readonly addresses: readonly string[];
    readonly grid?: string;
    /** Options of a grid. */
    readonly options: {timeoutMs?: number; connectTimeoutMs?: number; clientName?: string};
    readonly files: CertificateFiles;
}

function fail(text: string): never {
    throw new McompError({status: "INVALID_ARGUMENT", text});
}

/** Whether this is meant as a connection string, valid or not, rather than a path. */
export function isUrl(text: unknown): text is string {
    return typeof text === "string" && /^[^/]*:\/\//.test(text);
}

/** That of a grid's configuration; undefined stands for `$MCOMP_URL` if that is set. Errors: McompError INVALID_ARGUMENT. */
export function findUrl(config: unknown): ConnectionString | undefined {
    const {MCOMP_URL: variable} = process.env;
    if (config === undefined && variable)
        return parseUrl(variable, "MCOMP_URL");
    return isUrl(config) ? parseUrl(config) : undefined;
}

/** Errors never quote the text, since it may have a password by mistake. name: where it comes from, for them. */
export function parseUrl(text: string, name = "connection string"): ConnectionString {
    try {
        return parse(text);
    } catch (error) {
        return fail(`${name}: ${(error as Error).message}`);
    }
}

function checkText(text: string): void {
    if (text.includes("@"))
        fail("it has a user or a password: mcomp uses certificates, whose files are named in ca, cert and key. In the name of a file, write @ as %40");
    if (/[^!-~]|#/.test(text))
        fail("write spaces, # and characters outside ASCII as percent-encoded UTF-8, such as %20");
    if (/%(?![0-9A-Fa-f]{2})/.test(text))
        fail("a % without two hexadecimal digits behind it: write % itself as %25");
    let plain = "\n";
    try {
        plain = decodeURIComponent(text);
    } catch {
        // it is no UTF-8
    }
    if (/\p{Cc}/u.test(plain))
        fail("its percent-encoded bytes are not text: write UTF-8 without control characters");
}

function parseAddresses(text: string): string[] {
    const found: string[] = [];
    for (const [i, one] of text.split(",").entries()) {
        const endpoint = toEndpoint(one);
        if (i === NODES_MAX)
            fail(`it has more than ${NODES_MAX} addresses`);
        if (!endpoint || endpoint.host === "0.0.0.0" || endpoint.host.split("%")[0] === "::")
            return fail(`address ${i + 1} is not valid: write HOST:PORT, or [IPv6]:PORT`);
        const address = formatEndpoint(endpoint), first = found.indexOf(address);
        if (first >= 0)
            fail(`address ${i + 1} is the same as address ${first + 1}`);
        found.push(address);
    }
    return found;
}

/** For an unknown option: the nearest one, if that is near enough. */
function remedy(name: string): string {
    const far = (known: string) => distance(name, known);
    const nearest = [...OPTIONS.keys()].reduce((best, known) => (far(known) < far(best) ? known : best));
    return far(nearest) <= Math.max(1, Math.floor((name.length + 2) / 3)) ? `did you mean ${nearest}?`
        : "write timeout, connect_timeout, client_name, ca, cert or key";
}

/** "10s" → 10000. */
function parseTime(name: string, text: string): number {
    const [, number, unit] = /^([0-9]+)(ms|s|min|h)$/.exec(text) ?? [], time = Number(number) * (UNITS.get(unit!) ?? 0);
    return time > 0 && time <= TIME_MAX ? time : fail(`${name} is not a time from 1ms to 24h: write it as in 500ms, 10s or 2min`);
}

function parseOptions(text: string): Map<string, string> {
    const found = new Map<string, string>();
    for (const [i, option] of text.split("&").entries()) {
        const [, name, encoded] = /^([A-Za-z0-9_-]{1,32})=(.+)$/.exec(option) ?? fail(`option ${i + 1} is not NAME=VALUE`);
        const bytes = OPTIONS.get(name!) ?? fail(`unknown option "${name}": ${remedy(name!)}`), value = decodeURIComponent(encoded!);
        if (found.has(name!))
            fail(`${name} is given twice`);
        if (bytes === 0)
            parseTime(name!, value);
        else if (Buffer.byteLength(value) > bytes)
            fail(`${name} is longer than ${bytes} bytes`);
        found.set(name!, value);
    }
    if (found.has("cert") !== found.has("key"))
        fail("cert and key belong together: give both");
    if (found.has("cert") && !found.has("ca"))
        fail("cert and key need ca, the file with the certificate of the grid's authority");
    return found;
}

/** Returns what follows the scheme. Ignores white space around the text, and one pair of quotes, which `docker run --env-file` keeps. */
function stripScheme(text: string): string {
    const bare = text.replace(/^[ \t\r\n]+|(?<![ \t\r\n])[ \t\r\n]+$/g, "").replace(/^(["'])([^]*)\1$/, "$2");
    const scheme = SCHEME.exec(bare) ?? fail("write mcomp://HOST:PORT");
    if (scheme.index > 0)
        fail("remove what stands before mcomp://, such as a quote, a space or an invisible character");
    return bare.slice(scheme[0].length);
}

function parse(text: string): ConnectionString {
    const rest = stripScheme(text);
    checkText(rest);
    const [, where, name = "", query] = /^([^/?]*)(?:\/([^?]*))?(?:\?(.*))?$/.exec(rest)!;
    const addresses = parseAddresses(decodeURIComponent(where!)), grid = decodeURIComponent(name.replace(/(?<=.)\/$/, ""));
    if (grid && !/^[A-Za-z0-9_-][A-Za-z0-9._-]{0,63}$/.test(grid))
        fail("the part after / is not the name of a grid: write 1 to 64 of A-Z a-z 0-9 . _ -, without a dot in front");
    const options = query ? parseOptions(query.replace(/(?<=.)&$/, "")) : new Map<string, string>();
    const [timeout, connectTimeout, clientName, ca, cert, key] = [...OPTIONS.keys()].map((one) => options.get(one));
    return {addresses, ...(grid && {grid}), files: {...(ca && {ca}), ...(cert && {cert}), ...(key && {key})}, options: {
        ...(timeout && {timeoutMs: parseTime("timeout", timeout)}),
        ...(connectTimeout && {connectTimeoutMs: parseTime("connect_timeout", connectTimeout)}), ...(clientName && {clientName})}};
}
