// SPDX-License-Identifier: Apache-2.0
// Connects to the Unix socket of a node on the same machine, which uses less CPU than TCP (docs/reference/protocol.md,
// "Unix sockets").
import {type OnReadOpts, Socket, type SocketConstructorOpts} from "node:net";
import type {HelloResult} from "../gen/mcomp_pb.js";

const NAME_BYTES = 108; // size of sockaddr_un.sun_path

type WriteCallback = (error?: Error | null) => void;

/** Returns true if the runtime can connect to an abstract name. Node before 20.8 rejects it, or connects to a name of
 *  only zeros that anyone may bind. */
export function supportsAbstractNames(
    versions: Readonly<Record<string, string | undefined>> = process.versions,
): boolean {
    const [major = 0, minor = 0] = (versions["node"] ?? "").split(".").map(Number);
    return !versions["bun"] && !versions["deno"] && (major > 20 || (major === 20 && minor >= 8));
}

function isEnabled(): boolean {
    const setting = process.env["MCOMP_UNIX"];
    return (
        process.platform === "linux" &&
        (setting === "yes" || (setting !== "no" && process.env["MCOMP_LOCAL"] !== "no")) &&
        supportsAbstractNames()
    );
}

/** Returns true if the client may switch to the socket named in the Hello response that it received on `tcp`. */
export function mayUseUnixSocket(
    {unixSocket, clientPort}: Pick<HelloResult, "unixSocket" | "clientPort">,
    tcp: Pick<Socket, "localPort">,
): boolean {
    const ownsPaddedName = unixSocket !== 0n && unixSocket % 2n === 0n; // otherwise any process may bind that name
    const isDirect = clientPort === tcp.localPort; // a proxy must not be bypassed
    return ownsPaddedName && isDirect && !("encrypted" in tcp) && isEnabled(); // never downgrade from TLS
}

/** A socket that ignores EPIPE. A write fails with it as soon as the node has closed, and Node would then discard the
 *  unread responses and the shutdown notice, which tell the outcome of each request. The reader reports the end of the
 *  connection after those. */
export class UnixSocket extends Socket {
    override _write(chunk: unknown, encoding: BufferEncoding, done: WriteCallback): void {
        super._write(chunk, encoding, ignoringBrokenPipe(done));
    }

    override _writev(chunks: {chunk: unknown; encoding: BufferEncoding}[], done: WriteCallback): void {
        super._writev!(chunks, ignoringBrokenPipe(done));
    }
}

function ignoringBrokenPipe(done: WriteCallback): WriteCallback {
    return (error?: NodeJS.ErrnoException | null) => done(error?.code === "EPIPE" ? null : error);
}

/** Connects to the Unix socket `number`, and calls `done` with the paused socket, or with undefined if it cannot be
 *  reached. Between the two, the event loop polls all other sockets, so `done` can tell whether the node's TCP
 *  connection outlived the connect. */
export function connectUnix(number: bigint, onread: OnReadOpts, done: (socket: Socket | undefined) => void): void {
    const socket = new UnixSocket({onread} as SocketConstructorOpts);
    // Some versions of Node pad the name with zeros and some do not. A name of full length means the same to all.
    const path = `\0mcomp.${number.toString(16).padStart(16, "0")}`.padEnd(NAME_BYTES, "\0");
    new Promise<void>((resolve, reject) => socket.pause().on("error", reject).connect({path}, resolve)).then(
        () => setImmediate(() => setImmediate(done, socket)), // the first one may run before the next poll
        () => {
            socket.destroy();
            done(undefined);
        },
    );
}
