// SPDX-License-Identifier: Apache-2.0
// The conformance vectors that need no nodes: frames, ranges, configurations, snapshot files.
import {fromBinary, fromJson, type JsonValue, toBinary, toJson} from "@bufbuild/protobuf";
import {BinaryWriter} from "@bufbuild/protobuf/wire";
import assert from "node:assert/strict";
import {execFile} from "node:child_process";
import {existsSync} from "node:fs";
import {dirname, join, resolve} from "node:path";
import {describe, test} from "node:test";
import {promisify} from "node:util";
import {formatEndpoint} from "../src/base/config.js";
import {decodeResponse, encodeRange, FrameReader, getVarint} from "../src/wire/frame.js";
import {DictGetManyResultSchema, type Request, RequestSchema, type Response, ResponseSchema} from "../src/gen/mcomp_pb.js";
import {HeaderSchema} from "../src/gen/snapshot_pb.js";
import {loadConfig, McompError, SnapshotFile} from "../src/index.js";
import {crc32} from "../src/base/crc32.js";
import {equalRange, findPart, firstPartOf, regionOfPart} from "../src/structures/parts.js";
import {splitRange} from "../src/base/split.js";
import {parseUrl} from "../src/base/url.js";
import {SOURCE, unhex, vectors} from "./lib.js";

function hasStatus(status: string, ...words: string[]): (error: unknown) => true {
    return (error) => {
        assert.ok(error instanceof McompError, String(error));
        assert.equal(error.status, status, error.message);
        for (const word of words)
            assert.ok(error.message.toLowerCase().includes(word.toLowerCase()), `"${error.message}" has no "${word}"`);
        return true;
    };
}

test("the region that has a key of a dictionary on several nodes", () => {
    for (const {name, dictionary, parts, key, region} of vectors<{name: string; dictionary: string; parts: number; key: string; region: string}>(
        "dictionaries.json")) {
        const ranges = Array.from({length: parts}, (_, number) => ({...equalRange(number, parts), number}));
        const part = findPart(ranges, crc32(unhex(key)))!.number, first = `dict/${dictionary}`;
        assert.equal(regionOfPart(first, part), region, name);
        assert.equal(firstPartOf(region), part === 0 ? undefined : first, name);
    }
});

// ---- frames ----

interface FrameCase { name: string; direction: string; hex: string; message: JsonValue; canonical?: boolean; error?: string; limit?: string }

/** What a FrameReader makes of bytes that come in steps: the message, or what is wrong. */
function cut(bytes: Buffer, limit: number, step: number): Uint8Array | string {
    let found: Uint8Array | undefined, broken: string | undefined, data: Buffer | undefined;
    const reader = new FrameReader({
        limit: () => limit,
        message: (body) => { found = Buffer.from(body); return false; },
        beginRead: (_id, length) => (data = Buffer.alloc(length)),
        endRead: () => { found = Buffer.concat([bytes.subarray(getVarint(bytes, 0, bytes.length).end, -data!.length), data!]); },
        breakOff: (why) => { broken = why; },
    });
    for (let at = 0; at < bytes.length && !found && !broken; at += step)
        reader.feed(bytes.subarray(at, at + step));
    return found ?? (broken === undefined ? "truncated" : broken.includes("limit") ? "too_long" : "malformed");
}

/** Requests that are written without the generated code. */
function checkByHand({id, timeoutMs, regionEpoch, op}: Request, frame: Buffer): void {
    if (op.case === "read" && id > 0n && id <= Number.MAX_SAFE_INTEGER && op.value.length < 1n << 32n)
        assert.deepEqual(Buffer.from(encodeRange("read", Number(id), timeoutMs, op.value.address, Number(op.value.length), regionEpoch)), frame);
    if (op.case === "write" && id > 0n && id <= Number.MAX_SAFE_INTEGER) {
        const head = encodeRange("write", Number(id), timeoutMs, op.value.address, op.value.data.length, regionEpoch);
        assert.deepEqual(Buffer.concat([head, op.value.data]), frame);
    }
}

/** Like decodeResponse(), but also decodes the entries of a batch, which that leaves encoded. */
function decodeWholeResponse(body: Uint8Array): Response {
    const response = decodeResponse(body), {result} = response;
    if (result.case === "dictGetMany" && "encoded" in result.value)
        result.value = fromBinary(DictGetManyResultSchema, result.value.encoded as Uint8Array);
    return response;
}

describe("frames.json", () => {
    for (const {name, direction, hex, message, canonical, error, limit = "Infinity"} of vectors<FrameCase>("frames.json")) {
        test(name, () => {
            const schema = (direction === "request" ? RequestSchema : ResponseSchema) as typeof RequestSchema, frame = unhex(hex);
            const decode = (body: Uint8Array) => (direction === "request" ? fromBinary(schema, body) : decodeWholeResponse(body) as unknown as Request);
            for (const step of [1 << 20, 4000, 7]) {
                const body = cut(frame, Number(limit), step);
                if (error === "malformed" && typeof body !== "string")
                    assert.throws(() => decode(body));
                else if (error)
                    assert.equal(body, error);
                else
                    assert.deepEqual(toJson(schema, decode(body as Uint8Array)), message);
            }
            if (error || !canonical)
                return;
            const decoded = fromJson(schema, message);
            assert.deepEqual(Buffer.from(new BinaryWriter().bytes(toBinary(schema, decoded)).finish()), frame);
            if (direction === "request")
                checkByHand(decoded, frame);
        });
    }
});

// ---- ranges ----

interface SplitCase { name: string; segment_size: string; nodes: number; max_message: string; address: string; length: string; error?: string;
    pieces: {node: number; address: string; length: string; offset: string}[] }

describe("split.json", () => {
    for (const {name, segment_size, nodes, max_message, address, length, pieces, error} of vectors<SplitCase>("split.json")) {
        test(name, () => {
            const shape = {segmentSize: BigInt(segment_size), size: BigInt(segment_size) * BigInt(nodes)};
            const split = () => splitRange(shape, BigInt(address), Number(length), Number(max_message));
            if (error)
                assert.throws(split, hasStatus(error));
            else
                assert.deepEqual(split(), pieces.map(({node, address, length, offset}) =>
                    ({node, address: BigInt(address), length: Number(length), offset: Number(offset)})));
        });
    }
});

// ---- configurations ----

interface Wanted { grid: string; segment_size: string; nodes: number; addresses: object[]; max_message: string; ca?: string;
    snapshot_addresses?: object[]; second_addresses?: object[]; second_snapshot_addresses?: object[]; added_nodes?: string[][] }
interface ConfigCase { name: string; file: string; error: {line: number; contains: string[]}; ok?: Wanted; client?: Wanted }

describe("config.json", () => {
    for (const {name, file, error, ok, client = ok} of vectors<ConfigCase>("config.json")) {
        test(name, async () => {
            const path = join(SOURCE, "test", "compat", "vectors", file);
            if (!client) {
                await assert.rejects(loadConfig(path), hasStatus("INVALID_ARGUMENT", `${path}:${error.line}: `, "mcomp config check", ...error.contains));
                return;
            }
            const config = await loadConfig(path);
            assert.deepEqual([config.grid, `${config.segmentSize}`, config.nodes.length], [client.grid, client.segment_size, client.nodes]);
            assert.deepEqual(config.nodes, client.addresses);
            for (const [found, wanted] of [[config.snapshotAddresses, client.snapshot_addresses], [config.secondAddresses, client.second_addresses],
                [config.secondSnapshotAddresses, client.second_snapshot_addresses]])
                assert.deepEqual(wanted && found!.map((one) => one ?? null), wanted);
            const added = (config.addedNodes ?? []).map((node) => [node.address, node.snapshotAddress, node.secondAddress, node.secondSnapshotAddress]);
            assert.deepEqual(added.map((node) => node.map((one) => (one ? formatEndpoint(one) : ""))), client.added_nodes ?? []);
            assert.equal(`${config.maxMessage}`, client.max_message);
            assert.equal(config.ca, client.ca === undefined ? undefined : resolve(dirname(path), client.ca));
            assert.match(formatEndpoint(config.nodes[0]!), /^([^:]+|\[.*\]):[0-9]+$/);
        });
    }

    test("without a file the error names all places that were looked at", {skip: existsSync("/etc/mcomp/mcomp.cfg")}, async () => {
        const program = `require(${JSON.stringify(require.resolve("../src/index.js"))}).loadConfig().catch((error) => console.log(error.message))`;
        const {stdout} = await promisify(execFile)(process.execPath, ["-e", program], {cwd: "/", env: {...process.env, MCOMP_CONFIG: ""}});
        assert.match(stdout, /\$MCOMP_CONFIG .*\.\/mcomp\.cfg and \/etc\/mcomp\/mcomp\.cfg/);
    });
});

// ---- connection strings ----

interface UrlCase { name: string; url: string; error?: string; ok: Record<string, unknown> }

describe("url.json", () => {
    for (const {name, url, error, ok} of vectors<UrlCase>("url.json")) {
        test(name, () => {
            if (error) {
                assert.throws(() => parseUrl(url, "url"), {status: "INVALID_ARGUMENT", message: `url: ${error}`});
                return;
            }
            const {addresses, grid, files, options: {timeoutMs, connectTimeoutMs, clientName}} = parseUrl(url);
            assert.deepEqual({addresses, ...(grid && {grid}), ...files, ...(timeoutMs && {timeout_ms: timeoutMs}),
                ...(connectTimeoutMs && {connect_timeout_ms: connectTimeoutMs}), ...(clientName && {client_name: clientName})}, ok);
        });
    }
});

// ---- snapshot files ----

interface Ranged { address: string; length: string; hex: string }
interface SnapshotCase { name: string; file: string; header: JsonValue; damage?: string;
    ranges?: Ranged[]; out_of_range?: Ranged[]; sound?: Ranged[]; lost?: Ranged[] }

async function checkSnapshot(file: SnapshotFile, {header, ranges = [], out_of_range = [], damage = "", sound = [], lost = []}: SnapshotCase): Promise<void> {
    if (header)
        assert.deepEqual(toJson(HeaderSchema, {$typeName: "mcomp.snapshot.v1.Header", padding: new Uint8Array(), ...file.header}), header);
    for (const {address, length, hex} of [...ranges, ...sound])
        assert.equal(Buffer.compare(await file.read(BigInt(address), BigInt(length)), unhex(hex)), 0, `${length} bytes at ${address}`);
    for (const {address, length} of out_of_range)
        await assert.rejects(file.read(BigInt(address), BigInt(length)), hasStatus("OUT_OF_RANGE"));
    for (const {address, length} of lost)
        await assert.rejects(file.read(BigInt(address), BigInt(length)), hasStatus("DATA_LOSS", `${damage} at byte`));
}

describe("snapshot.json", () => {
    for (const one of vectors<SnapshotCase>("snapshot.json")) {
        test(one.name, async () => {
            const path = join(SOURCE, "test", "compat", "vectors", one.file);
            let file: SnapshotFile;
            try {
                file = await SnapshotFile.open(path);
            } catch (error) {
                assert.ok(one.damage, String(error));
                hasStatus("DATA_LOSS", `${path}: ${one.damage} at byte`)(error);
                return;
            }
            try {
                assert.ok(!one.damage || one.lost, "it was taken for a sound one");
                await checkSnapshot(file, one);
                if (one.damage)
                    await assert.rejects(file.verify(), hasStatus("DATA_LOSS", `${one.damage} at byte`));
                else
                    await file.verify();
            } finally {
                await file.close();
            }
        });
    }
});
