// SPDX-License-Identifier: Apache-2.0
// The lease thread's connections. Each lasts for one round of requests, and has no session.
import {connect as connectTcp, type Socket} from "node:net";
import {connect as connectTls, type PeerCertificate} from "node:tls";
import {HELLO_ID} from "../../conn/hello.js";
import {isRevoked} from "../../conn/revoked.js";
import {type Response, Status} from "../../gen/mcomp_pb.js";
import {decodeResponse, encodeRequest, FrameReader, type Op} from "../../wire/frame.js";
import type {GridSettings} from "./shared.js";

/** Sends a request. Resolves to its response, whatever the status. Rejects if the connection is lost. */
export type Send = (op: Op) => Promise<Response>;
type Exchange = (send: Send) => Promise<unknown>;

function connect({nodes, tls, identityPrefix, revoked}: GridSettings, node: number): Socket {
    const options = {...nodes[node]![0]!, autoSelectFamily: true};
    if (!tls) return connectTcp(options);
    const checkServerIdentity = (_: string, {subjectaltname = "", serialNumber}: PeerCertificate) =>
        subjectaltname.split(", ").includes(`URI:${identityPrefix}${node}`) && !isRevoked(serialNumber, revoked)
            ? undefined
            : new Error("wrong node");
    return connectTls({...options, ...tls, checkServerIdentity});
}

/** Calls `receive` for each response. Destroys the socket if one is malformed. */
function readResponses(socket: Socket, receive: (response: Response) => void): void {
    const reader = new FrameReader({
        limit: () => Infinity, // a resolved take includes the job's value
        message(body) {
            receive(decodeResponse(body));
            return true;
        },
        beginRead: () => undefined, // only called for long reads, which this thread never requests
        endRead: () => undefined,
        breakOff: (reason) => socket.destroy(new Error(reason)),
    });
    socket.on("data", (bytes: Buffer) => {
        try {
            reader.feed(bytes);
        } catch (error) {
            socket.destroy(error as Error);
        }
    });
}

/** Runs `exchange` on a new connection to a node's first endpoint. */
async function withConnection(grid: GridSettings, node: number, exchange: Exchange): Promise<void> {
    const socket = connect(grid, node);
    const closed = new Promise<never>((_, reject) => socket.on("error", reject).on("close", reject));
    const pending = new Map<number, (response: Response) => void>();
    let nextId = HELLO_ID;
    const sendFrame = (frame: Uint8Array) => {
        socket.write(Buffer.from(frame)); // the encoder reuses its buffer
        return Promise.race([closed, new Promise<Response>((resolve) => pending.set(nextId++, resolve))]);
    };
    socket.setNoDelay(true).setTimeout(grid.timeoutMs, () => socket.destroy());
    readResponses(socket, (response) => pending.get(Number(response.id))?.(response));
    try {
        const {status, message} = await sendFrame(grid.hello);
        if (status !== Status.OK) throw new Error(message);
        await exchange((op) => sendFrame(encodeRequest(nextId, 0, op)));
    } finally {
        socket.destroy();
    }
}

/** Tries `exchange` at each endpoint of a node until it succeeds. Ignores errors. */
export async function withFailover(grid: GridSettings, node: number, exchange: Exchange): Promise<void> {
    const endpoints = grid.nodes[node] ?? [];
    for (let tries = endpoints.length; tries > 0; tries--) {
        try {
            return await withConnection(grid, node, exchange);
        } catch {
            endpoints.push(endpoints.shift()!);
        }
    }
}
