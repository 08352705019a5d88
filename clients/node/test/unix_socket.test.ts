// SPDX-License-Identifier: Apache-2.0
// Tests when the client switches to a node's Unix socket, and when it must stay on TCP.
import {create, type MessageInitShape} from "@bufbuild/protobuf";
import {sizeDelimitedDecodeStream, sizeDelimitedEncode} from "@bufbuild/protobuf/wire";
import assert from "node:assert/strict";
import {execFileSync} from "node:child_process";
import {randomBytes} from "node:crypto";
import {once} from "node:events";
import {readFileSync, writeFileSync} from "node:fs";
import {type AddressInfo, connect, createServer, Socket} from "node:net";
import {join} from "node:path";
import {describe, test, type TestContext} from "node:test";
import {TLSSocket} from "node:tls";
import {mayUseUnixSocket} from "../src/conn/unix_socket.js";
import {type HelloResultSchema, RequestSchema, ResponseSchema, Status} from "../src/gen/mcomp_pb.js";
import {Grid} from "../src/index.js";
import {disableProbe, PATIENCE, TestGrid} from "./lib.js";

const skip = process.platform !== "linux" || process.env["MCOMP_TEST_TLS"] === "1";

function usesUnix(grid: Grid): boolean {
    return grid["context"].conn(0)["socket"]!.remotePort === undefined;
}

function setEnvironment(local: string, unix: string): void {
    Object.assign(process.env, {MCOMP_LOCAL: local, MCOMP_UNIX: unix});
}

/** Listens on a Unix socket, or else on a free port, until the test ends. Returns the port. */
async function listen(t: TestContext, serve: (socket: Socket) => unknown, path?: string): Promise<number> {
    const server = createServer((socket) => serve(socket.on("error", () => {})));
    await once(server.listen(path ? {path} : {host: "127.0.0.1", port: 0}), "listening");
    t.after(() => void server.close());
    return (server.address() as AddressInfo).port;
}

/** Opens a client whose configuration has `port` in place of the node's. */
async function openAt(t: TestContext, grid: Grid, servers: TestGrid, port: number): Promise<Grid> {
    const config = join(servers.directory, "other.cfg");
    writeFileSync(
        config,
        readFileSync(servers.config, "utf8").replace(`:${grid["context"].config.nodes[0]!.port}`, `:${port}`),
    );
    const other = await servers.open({config});
    t.after(() => other.close());
    disableProbe(other);
    return other;
}

interface FakeOptions {
    /** What the Unix socket does with a connection. Default: serve it. "absent": nothing listens there. */
    unix?: "absent" | "close" | "refuse";
    /** The first TCP connection is closed together with its Hello response, as if the node had exited. Later ones offer
     *  no socket. */
    exits?: boolean;
}

/** Starts a node that answers Hello and writes. Returns its port, and the log of the requests that it receives. */
async function startFake(
    t: TestContext,
    real: Grid,
    {unix, exits}: FakeOptions,
): Promise<{port: number; log: string[]}> {
    await real.write(0, Buffer.alloc(1));
    const unixSocket = randomBytes(8).readBigUInt64LE() | 1n,
        log: string[] = [];
    const serve = async (socket: Socket, kind: string) => {
        for await (const {id, op} of sizeDelimitedDecodeStream(RequestSchema, socket)) {
            const isFirst =
                log.push(
                    `${kind} ${op.case}${op.case === "hello" && op.value.unixKey ? ` ${op.value.unixKey}` : ""}`,
                ) === 1;
            const hello: MessageInitShape<typeof HelloResultSchema> = {
                ...real["context"].conn(0).hello!,
                unixSocket: exits && !isFirst ? 0n : unixSocket,
                unixKey: 7n,
                clientPort: socket.remotePort ?? 0,
            };
            const status = kind === "unix" && unix === "refuse" ? Status.UNAUTHENTICATED : Status.OK;
            socket.write(
                sizeDelimitedEncode(
                    ResponseSchema,
                    create(ResponseSchema, {
                        id,
                        status,
                        result: op.case === "hello" ? {case: "hello", value: hello} : {case: "write", value: {}},
                    }),
                ),
            );
            if (exits && isFirst) socket.destroy();
        }
    };
    const path = `\0mcomp.${unixSocket.toString(16).padStart(16, "0")}`;
    if (unix !== "absent")
        await listen(
            t,
            (socket) => (unix === "close" ? socket.destroy() : serve(socket, "unix").catch(() => {})),
            path,
        );
    return {port: await listen(t, (socket) => serve(socket, "tcp").catch(() => {})), log};
}

describe("a node on this machine", {skip, timeout: PATIENCE}, () => {
    const withGrid = TestGrid.shared({});
    setEnvironment("", "");

    test(
        "is reached through its Unix socket unless the environment disables that",
        withGrid(async (_, servers) => {
            for (const [local, unix, expected] of [
                ["no", "", false],
                ["", "no", false],
                ["no", "yes", true],
                ["", "", true],
            ] as const) {
                setEnvironment(local, unix);
                const grid = await servers.open();
                await grid.write(0, Buffer.from("x"));
                const uses = usesUnix(grid);
                await grid.close();
                assert.equal(uses, expected, `MCOMP_LOCAL=${local} MCOMP_UNIX=${unix}`);
            }
        }),
    );

    test("is not reached past a proxy", (t) =>
        withGrid(async (grid, servers) => {
            const port = await listen(t, (socket) =>
                socket.pipe(connect(grid["context"].config.nodes[0]!).on("error", () => {})).pipe(socket),
            );
            const proxied = await openAt(t, grid, servers, port);
            await proxied.write(0, Buffer.from("x"));
            assert.equal(usesUnix(proxied), false);
        })());

    test("is not reached without TLS, although a node behind a TLS proxy may offer that", () => {
        const mayLeave = (tcp: Socket) =>
            mayUseUnixSocket(
                {unixSocket: 2n, clientPort: 1},
                Object.defineProperty(tcp.destroy(), "localPort", {value: 1}),
            );
        assert.deepEqual([mayLeave(new Socket()), mayLeave(new TLSSocket(new Socket()))], [true, false]);
    });

    const cases: [string, FakeOptions, string[]][] = [
        ["gets its key back on the Unix socket", {}, ["tcp hello", "unix hello 7", "unix write"]],
        ["stays on TCP if its socket does not exist", {unix: "absent"}, ["tcp hello", "tcp write"]],
        ["is reached over TCP again if its socket closes", {unix: "close"}, ["tcp hello", "tcp hello", "tcp write"]],
        [
            "is reached over TCP again if its socket refuses",
            {unix: "refuse"},
            ["tcp hello", "unix hello 7", "tcp hello", "tcp write"],
        ],
        [
            "is not sent its key if TCP has closed, since the name may have a new owner",
            {exits: true},
            ["tcp hello", "tcp hello", "tcp write"],
        ],
    ];
    for (const [name, options, expected] of cases) {
        test(name, (t) =>
            withGrid(async (grid, servers) => {
                const {port, log} = await startFake(t, grid, options);
                await (await openAt(t, grid, servers, port)).write(0, Buffer.from("x"));
                assert.deepEqual(log, expected);
            })(),
        );
    }

    test(
        "tells the outcome of a write that meets its closed socket, and is reached there again after a restart",
        withGrid(async (grid, servers) => {
            // The event loop must not see the end of the connection before the write, so wait synchronously until the
            // server has exited.
            const conn = grid["context"].conn(0),
                pid = String((await grid.nodeStatus(0)).processId);
            execFileSync("sh", [
                "-c",
                'kill -TERM $0; while grep -qs "^State:.[^Z]" /proc/$0/task/*/status; do sleep 0.01; done',
                pid,
            ]);
            conn.touchedAt = Infinity; // skip the check of an idle connection
            const written = grid.write(0, Buffer.from("x"));
            written.catch(() => {});
            await servers.do("kill", 0);
            await servers.do("start", 0);
            await written;
            assert.deepEqual([String(await grid.read(0, 1)), usesUnix(grid)], ["x", true]);
        }),
    );
});
