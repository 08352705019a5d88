// SPDX-License-Identifier: Apache-2.0
// Connects to the Unix socket of a node on the same machine, which uses less CPU than TCP (docs/reference/protocol.md,
// "Unix sockets").
import {type OnReadOpts, Socket, type SocketConstructorOpts} from "node:net";
import {IS_NODE} from "../base/runtime.js";
import type {HelloResult} from "../gen/mcomp_pb.js";

type WriteCallback = (error?: Error | null) => void;

function isEnabled(): boolean {
    const setting = process.env["MCOMP_UNIX"];
    return (
        process.platform === "linux" &&
        (setting === "yes" || (setting !== "no" && process.env["MCOMP_LOCAL"] !== "no")) &&
        IS_NODE
    );
}

/** Returns true if the client may switch to the socket named in the Hello response that it received on `tcp`. */
export function mayUseUnixSocket(
    {unixSocket, clientPort}: Pick<HelloResult, "unixSocket" | "clientPort">,
    tcp: Pick<Socket, "localPort">,
): boolean {
    const isDirect = clientPort === tcp.localPort; // a proxy must not be bypassed
    return unixSocket !== 0n && isDirect && !("encrypted" in tcp) && isEnabled(); // never downgrade from TLS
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
    const path = `\0mcomp.${number.toString(16).padStart(16, "0")}`;
    new Promise<void>((resolve, reject) => socket.pause().on("error", reject).connect({path}, resolve)).then(
        () => setImmediate(() => setImmediate(done, socket)), // the first one may run before the next poll
        () => {
            socket.destroy();
            done(undefined);
        },
    );
}
