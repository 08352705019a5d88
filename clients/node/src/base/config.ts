// SPDX-License-Identifier: Apache-2.0
// mcomp.cfg, as far as a client needs it. docs/reference/configuration.md describes the file.
import {existsSync, lstatSync} from "node:fs";
import {readFile} from "node:fs/promises";
import {isIPv4, isIPv6} from "node:net";
import {resolve} from "node:path";
import {McompError} from "./errors.js";
import {directoryOf} from "./platform.js";

/** Where a node's server listens. */
export interface Endpoint {
    /** Address or name; no brackets around an IPv6 address. */
    readonly host: string;
    readonly port: number;
}

/** The addresses of one node, as in its section of mcomp.cfg. */
export interface NodeConfig {
    readonly address: Endpoint;
    readonly snapshotAddress?: Endpoint | undefined;
    readonly secondAddress?: Endpoint | undefined;
    readonly secondSnapshotAddress?: Endpoint | undefined;
}

/** What a configuration file says of a grid to its clients. */
export interface GridConfig {
    /** Name of the grid. */
    readonly grid: string;
    /** k: bytes of each node, a multiple of 4096. */
    readonly segmentSize: bigint;
    /** One for each initial node, in order. */
    readonly nodes: readonly Endpoint[];
    /** Where the nodes' snapshot processes listen; undefined: the node has none. */
    readonly snapshotAddresses?: readonly (Endpoint | undefined)[];
    /** Where the nodes' second servers listen, if the grid keeps two copies of each byte; undefined: the node has none. */
    readonly secondAddresses?: readonly (Endpoint | undefined)[];
    /** Where the snapshot processes beside these second servers listen; undefined: the node has none. */
    readonly secondSnapshotAddresses?: readonly (Endpoint | undefined)[];
    /** The nodes after those in `nodes`, whether or not they have joined. They are optional: a grid learns of added nodes when it needs them. */
    readonly addedNodes?: readonly NodeConfig[];
    /** Most bytes of data in one request. A node may state less, which is obeyed. */
    readonly maxMessage: number;
    /** File with the certificate of the grid's authority. With it all connections have TLS; without it none has. */
    readonly ca?: string;
    /** Hexadecimal serial numbers of node certificates to refuse. */
    readonly revoked?: readonly string[];
}

/** Where configurations came from: the absolute path of a file, or the addresses by which the grid was discovered. `tunnel` is the one that
 *  responded, if its reported addresses may be for another network. */
export const origins = new WeakMap<GridConfig, {readonly path?: string; readonly seeds?: readonly Endpoint[]; readonly tunnel?: Endpoint | undefined}>();

export const NODES_MAX = 256;
const PAGE = 4096n, GRID_MAX = (1n << 63n) - 1n;
const MESSAGE_MIN = 4096n, MESSAGE_MAX = 1n << 30n, MESSAGE_DEFAULT = 4n << 20n;
const FILE_BYTES_MAX = 1 << 20, PATH_BYTES_MAX = 4095;
const DEFAULT_CA = "tls/ca.crt";

/** What clients read, outside of sections and in them. Everything else is the servers', and is ignored. */
const NODE_KEYS = ["address", "second_address", "snapshot_address", "second_snapshot_address"];
const OURS = new Map([["", ["grid", "segment_size", "nodes"]], ["server", ["max_message"]], ["security", ["ca", "revoked"]], ["node", NODE_KEYS],
    ["added_node", NODE_KEYS]]);

/** Of all programs. */
const SECTIONS = ["node", "added_node", "server", "snapshot", "oplog", "security", "user"];

/** What is wrong, and on which line. */
class Mistake extends Error {
    constructor(readonly line: number, text = "invalid syntax, or text that is not UTF-8") {
        super(text);
    }
}

// ---- grammar ----

interface Token {
    readonly kind: "word" | "string" | "=" | "{" | "}";
    readonly text: string;
    readonly line: number;
}

// Each character is a byte of the file, so that comments may be in any encoding. "\xC2\xA0" is a no-break space.
const BLANKS = /(?:[ \t\r\n]|\xC2\xA0|#[^\n]*|\/\/[^\n]*|\/\*[^]*?\*\/)+/y;
const STRING = /"(?:[^"\\]|\\["\\])*"|'(?:[^'\\]|\\['\\])*'/y;
const WORD = /(?:(?!\/\*)[A-Za-z0-9_\-.:/%[\]~@])+/y;
const CONTROL = /[\0-\x08\x0A-\x1F\x7F-\x9F]/;

function scan(text: string): Token[] {
    const tokens: Token[] = [];
    let at = text.startsWith("\xEF\xBB\xBF") ? 3 : 0, line = 1;
    const take = (form: RegExp) => {
        form.lastIndex = at;
        const found = form.exec(text)?.[0];
        at += found?.length ?? 0;
        return found;
    };
    while (at < text.length) {
        const blanks = take(BLANKS), c = text[at];
        line += blanks?.match(/\n/g)?.length ?? 0;
        if (blanks)
            continue;
        if (c === "=" || c === "{" || c === "}") {
            tokens.push({kind: c, text: c, line});
            at++;
            continue;
        }
        const string = take(STRING), word = string ? undefined : take(WORD);
        if (!string && !word)
            throw new Mistake(line);
        tokens.push(string ? {kind: "string", text: unquote(string, line), line} : {kind: "word", text: word!, line});
    }
    return tokens;
}

function unquote(string: string, line: number): string {
    const bytes = Buffer.from(string.slice(1, -1).replace(/\\([^])/g, "$1"), "latin1"), value = bytes.toString();
    if (string.includes("${") || !bytes.equals(Buffer.from(value)) || CONTROL.test(value))
        throw new Mistake(line);
    return value;
}

interface Setting {
    readonly value: string;
    readonly line: number;
}

/** Settings by their names, such as "grid", "node 0 address", "server max_message"; and "node 0" and "security" for the sections themselves. Only what is
 *  for clients. */
type Settings = Map<string, Setting>;

function add(settings: Settings, name: string, value: string, line: number): void {
    const first = settings.get(name);
    if (first)
        throw new Mistake(line, `${name} is given twice, first on line ${first.line}: keep one of them`);
    settings.set(name, {value, line});
}

/** What is unknown is the servers', unless it is ours but for the case of letters. */
function isOurs(name: Token, known: readonly string[]): boolean {
    const small = name.text.toLowerCase();
    if (name.text !== small && known.includes(small))
        throw new Mistake(name.line, `unknown name ${name.text}: did you mean ${small}?`);
    return known.includes(name.text);
}

/** The section as Settings have it; "?" for one of the servers'. */
function openSection(settings: Settings, name: Token, title: Token | undefined, line: number): string {
    if (!isOurs(name, ["node", "added_node", "server", "security"]))
        return "?";
    if (name.text === "security" && !settings.has("security"))
        add(settings, "security", "", line);
    if (name.text !== "node" && name.text !== "added_node")
        return name.text;
    const number = title && parseCount(title.text);
    if (number === undefined || number >= NODES_MAX)
        throw new Mistake(line, `${JSON.stringify(title?.text ?? "")} is not a node's number: write node I with I from 0 to N-1 (at most ${NODES_MAX - 1}), `
            + "as in node 0 { ... }");
    add(settings, `${name.text} ${number}`, "", line);
    return `${name.text} ${number}`;
}

const isValue = (token: Token | undefined): token is Token => token?.kind === "word" || token?.kind === "string";

const isSection = (token: Token): boolean => token.kind === "word" && SECTIONS.includes(token.text);

/** Whether a value that may be on a later line is missing: here is the next setting or section. */
function isLeftOut(here: Token, second: Token | undefined, third: Token | undefined): boolean {
    if (here.kind === "word" && (second?.kind === "=" || second?.kind === "{"))
        return true;
    return isSection(here) && isValue(second) && !isSection(second) && third?.kind === "{";
}

function readSettings(text: string): Settings {
    const settings: Settings = new Map(), tokens = scan(text);
    if (tokens.length === 0)
        throw new Mistake(1, "the file is empty");
    let section = "", opened = 0; // name and line
    for (let i = 0; i < tokens.length;) {
        const name = tokens[i]!, second = tokens[i + 1], third = tokens[i + 2];
        const opening = second?.kind === "{" ? second : isValue(second) && third?.kind === "{" ? third : undefined;
        if (name.kind === "}" && opened) {
            section = "";
            opened = 0;
            i++;
        } else if (name.kind !== "word" || (second?.kind === "=" && third && third.line > second.line && isLeftOut(third, tokens[i + 3], tokens[i + 4]))) {
            throw new Mistake(name.line);
        } else if (second?.kind === "=" && isValue(third)) {
            if (isOurs(name, OURS.get(section.split(" ")[0]!) ?? []))
                add(settings, `${section} ${name.text}`.trim(), third.text, third.line);
            i += 3;
        } else if (opening && !opened) {
            section = openSection(settings, name, opening === third ? second : undefined, opening.line);
            opened = opening.line;
            i += opening === third ? 3 : 2;
        } else {
            throw new Mistake(name.line);
        }
    }
    if (opened)
        throw new Mistake(opened);
    return settings;
}

// ---- values ----

const UNITS = new Map([["", 1n], ["b", 1n]]);
[..."kmgtpe"].forEach((letter, i) => {
    UNITS.set(letter, 1024n ** BigInt(i + 1)).set(`${letter}ib`, 1024n ** BigInt(i + 1)).set(`${letter}b`, 1000n ** BigInt(i + 1));
});

function parseCount(text: string): number | undefined {
    return /^(?:\+?[0-9]+|0x[0-9a-f]+)$/i.test(text) ? Number(text) : undefined;
}

/** "1.5GiB" in bytes. undefined: it is no whole number of them. */
export function parseSize(text: string): bigint | undefined {
    const [, whole, fraction = "", unit] = /^(0x[0-9a-f]+|[0-9]+)(?:\.([0-9]+))?((?:[ \t]*[a-z]+)?)$/i.exec(text) ?? [];
    const factor = UNITS.get(unit?.trim().toLowerCase() ?? "?"), scale = 10n ** BigInt(fraction.length);
    if (!whole || !factor || (fraction && /x/i.test(whole)))
        return undefined;
    const scaled = (BigInt(whole) * scale + BigInt(fraction || 0)) * factor;
    return scaled % scale === 0n ? scaled / scale : undefined;
}

const LABEL = /^[a-z0-9_](?:[a-z0-9_-]{0,61}[a-z0-9_])?$/;

function parseHost(text: string): string | undefined {
    const name = text.toLowerCase().replace(/(.)\.$/, "$1"), labels = name.split(".");
    const numeric = /^[0-9]+$/.test(labels[labels.length - 1]!);
    return name.length <= 253 && labels.every((label) => LABEL.test(label)) && (!numeric || isIPv4(name)) ? name : undefined;
}

/** As inet_ntop(3) writes it, so that equal ones are equal: in its shortest form, the last four bytes like those of IPv4 where only zeros, or
 *  zeros and ffff, are before them. */
function parseIPv6(text: string): string | undefined {
    const [, address, zone = ""] = /^([^%]*)(%[^[\]/ \t]{1,62})?$/.exec(text) ?? [];
    if (!address || !isIPv6(address))
        return undefined;
    const host = new URL(`http://[${address}]/`).hostname.slice(1, -1);
    const [, front, high, low] = /^::(ffff:)?([0-9a-f]+):([0-9a-f]+)$/.exec(host) ?? [];
    if (!high || !low)
        return host + zone;
    const bytes = [high, low].flatMap((part) => [parseInt(part, 16) >> 8, parseInt(part, 16) & 255]);
    return `::${front ?? ""}${bytes.join(".")}${zone}`;
}

/** "[::1]:7100" → {host: "::1", port: 7100}. */
export function toEndpoint(text: string): Endpoint | undefined {
    const [, ipv6, other, port] = /^(?:\[([^\]]*)\]|([^:[\]]*)):0*([0-9]{1,5})$/.exec(text) ?? [];
    const ascii = /^[\0-\x7F]*$/.test(text);
    const host = !ascii ? undefined : ipv6 === undefined ? parseHost(other ?? "") : parseIPv6(ipv6);
    return !host || !port || Number(port) < 1 || Number(port) > 65535 ? undefined : {host, port: Number(port)};
}

function parseEndpoint({value, line}: Setting, name: string): Endpoint {
    const endpoint = toEndpoint(value);
    if (!endpoint)
        throw new Mistake(line, `${name} = ${JSON.stringify(value)} is no address: `
            + "write HOST:PORT, as in 192.0.2.1:7100, node1.example:7100 or [2001:db8::1]:7100");
    if (endpoint.host === "0.0.0.0" || endpoint.host.split("%")[0] === "::")
        throw new Mistake(line, `${name} = ${JSON.stringify(value)} names no machine: write the address at which the others reach this node`);
    return endpoint;
}

/** "[::1]:7100". */
export function formatEndpoint({host, port}: Endpoint): string {
    return host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
}

/** Checks the numbers of all nodes' sections, and returns how many nodes there are, including added ones. */
function countListedNodes(settings: Settings, count: number): number {
    let listed = count;
    while (settings.has(`added_node ${listed}`))
        listed++;
    for (const [name, {line}] of settings) {
        const [, kind, digits] = /^(node|added_node) ([0-9]+)$/.exec(name) ?? [], number = Number(digits);
        if (kind === "node" && number >= count)
            throw new Mistake(line, `${name} is outside a grid of ${count} nodes, which are numbered from 0: correct its number, or nodes. To add it to a grid `
                + `that has data, write added_node ${number} instead`);
        if (kind === "added_node" && number < count)
            throw new Mistake(line, `${name} is among the first ${count} nodes: nodes does not count added nodes, so keep the value that the grid began with`);
        if (kind === "added_node" && number >= listed)
            throw new Mistake(line, `${name} leaves a gap, since there is no added_node ${listed}: number the added nodes from ${count} on, in order`);
    }
    return listed;
}

function readNodes(settings: Settings, count: number, listed: number, countLine: number): Pick<GridConfig,
    "nodes" | "snapshotAddresses" | "secondAddresses" | "secondSnapshotAddresses" | "addedNodes"> {
    const names = new Map<string, string>();
    const readAddress = (name: string) => {
        const setting = settings.get(name);
        if (!setting)
            return undefined;
        const endpoint = parseEndpoint(setting, name), text = formatEndpoint(endpoint), other = names.get(text);
        if (other)
            throw new Mistake(setting.line, `${name} = ${text} is already ${other}: give each a host or a port of its own`);
        names.set(text, name);
        return endpoint;
    };
    const all = Array.from({length: listed}, (_, i): NodeConfig => {
        const title = `${i < count ? "node" : "added_node"} ${i}`, section = settings.get(title);
        if (!section)
            throw new Mistake(countLine, `nodes = ${count}, but there is no node ${i}: add node ${i} { address = "HOST:PORT" }, or correct nodes`);
        const [address, secondAddress, snapshotAddress, secondSnapshotAddress] = NODE_KEYS.map((key) => readAddress(`${title} ${key}`));
        if (!address)
            throw new Mistake(section.line, `${title} has no address: add address = "HOST:PORT"`);
        return {address, snapshotAddress, secondAddress, secondSnapshotAddress};
    });
    const initial = all.slice(0, count);
    return {nodes: initial.map((node) => node.address), snapshotAddresses: initial.map((node) => node.snapshotAddress),
        secondAddresses: initial.map((node) => node.secondAddress), secondSnapshotAddresses: initial.map((node) => node.secondSnapshotAddress),
        ...(listed > count && {addedNodes: all.slice(count)})};
}

/** The path that `security.ca` means; absolute, since programs may go to another folder. */
function readCA(settings: Settings, file: string): string {
    const given = settings.get("security ca"), value = given?.value ?? DEFAULT_CA;
    if (given && (/^(?:$|[~$])/.test(value) || Buffer.byteLength(value) > PATH_BYTES_MAX))
        throw new Mistake(given.line, `security.ca = ${JSON.stringify(value.slice(0, 80))} is no path of a file: write the whole path, or one from the `
            + `folder of this file, such as "${DEFAULT_CA}"`);
    const folder = /^\/(?:dev|proc)\//.test(file) ? "" : directoryOf(file); // nothing lies beside a pipe
    return resolve(folder, value);
}

function interpret(settings: Settings, lines: number, file: string): GridConfig {
    const [grid, segmentSize, nodes] = OURS.get("")!.map((name) => {
        const setting = settings.get(name);
        if (!setting)
            throw new Mistake(lines, `${name} is missing: a grid needs grid, segment_size, nodes, and node I { address = "HOST:PORT" } for each node`);
        return setting;
    }) as [Setting, Setting, Setting];
    const fail = ({line, value}: Setting, name: string, text: string) => new Mistake(line, `${name} = ${JSON.stringify(value)} ${text}`);
    if (!/^[A-Za-z0-9_-][A-Za-z0-9._-]{0,63}$/.test(grid.value))
        throw fail(grid, "grid", "is no name for a grid: write 1 to 64 letters, digits and . _ - without a dot in front");
    const size = parseSize(segmentSize.value), count = parseCount(nodes.value);
    if (!count || count > NODES_MAX)
        throw fail(nodes, "nodes", `is no number of nodes: write 1 to ${NODES_MAX}`);
    if (!size || size % PAGE !== 0n)
        throw fail(segmentSize, "segment_size", `is no multiple of ${PAGE} bytes: write it as in 4096, 64MiB or 1.5GiB`);
    const listed = countListedNodes(settings, count);
    if (size * BigInt(listed) > GRID_MAX)
        throw fail(segmentSize, "segment_size", `is too much: ${listed} nodes have more than 2^63-1 bytes together`);
    const given = settings.get("server max_message"), most = given ? parseSize(given.value) : MESSAGE_DEFAULT;
    if (!most || most < MESSAGE_MIN || most > MESSAGE_MAX)
        throw fail(given!, "server max_message", "is no size from 4KiB to 1GiB");
    const revoked = settings.get("security revoked")?.value.match(/[^, ]+/g);
    return {grid: grid.value, segmentSize: size, ...readNodes(settings, count, listed, nodes.line), maxMessage: Number(most < size ? most : size),
        ...(settings.has("security") ? {ca: readCA(settings, file)} : {}), ...(revoked && {revoked})};
}

/** Read the text of a configuration file, or its bytes. `file`: its name, for errors. What concerns the servers alone is ignored, whatever it is.
 *  Errors: McompError INVALID_ARGUMENT, with file and line of the first mistake. */
export function parseConfig(text: string | Uint8Array, file = "mcomp.cfg"): GridConfig {
    let bytes = Buffer.from(text as string).toString("latin1");
    try {
        if (!bytes.includes("\n"))
            bytes = bytes.replace(/\r/g, "\n"); // lines as old Macs end them
        return interpret(readSettings(bytes), bytes.replace(/\n$/, "").split("\n").length, file);
    } catch (error) {
        if (error instanceof Mistake)
            throw new McompError({status: "INVALID_ARGUMENT", text: `${file}:${error.line}: ${error.message}; for details, run 'mcomp config check'`});
        throw error;
    }
}

/** Returns the ENOENT error if the path certainly does not exist. A dangling symbolic link, or a file in an inaccessible directory, is not missing. */
export function findMissingError(path: string): unknown {
    try {
        lstatSync(path);
        return undefined;
    } catch (error) {
        return (error as NodeJS.ErrnoException).code === "ENOENT" ? error : undefined;
    }
}

function usualPath(): string {
    return process.env["MCOMP_CONFIG"] || (!existsSync("mcomp.cfg") && !findMissingError("/etc/mcomp/mcomp.cfg") ? "/etc/mcomp/mcomp.cfg" : "mcomp.cfg");
}

/** Read a configuration file; without a path `$MCOMP_CONFIG`, else `./mcomp.cfg`, else `/etc/mcomp/mcomp.cfg`.
 *  Errors: as {@link parseConfig}; McompError NOT_FOUND when it cannot be read. */
export async function loadConfig(path?: string): Promise<GridConfig> {
    const usual = path === undefined && !process.env["MCOMP_CONFIG"];
    path ??= usualPath();
    let bytes: Buffer;
    try {
        bytes = await readFile(path);
    } catch (error) {
        const where = usual ? "looked at $MCOMP_CONFIG (not set), ./mcomp.cfg and /etc/mcomp/mcomp.cfg; " : "";
        throw new McompError({status: "NOT_FOUND", cause: error,
            text: `cannot read the configuration: ${(error as Error).message}; ${where}name an existing file in Grid.open({config}) or $MCOMP_CONFIG`});
    }
    if (bytes.length > FILE_BYTES_MAX)
        throw new McompError({status: "INVALID_ARGUMENT", text: `${path} has more than ${FILE_BYTES_MAX} bytes: is this a mcomp.cfg?`});
    const config = parseConfig(bytes, path);
    origins.set(config, {path: resolve(path)});
    return config;
}
