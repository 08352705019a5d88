// SPDX-License-Identifier: Apache-2.0
// The shared memory and the messages through which the main thread controls the lease thread.
import type {Endpoint} from "../../base/config.js";

/** Indexes of the 64-bit words of a slot, which describes one lease. Only the main thread writes them. */
export const WORDS = {
    version: 0, // odd while the words from `grid` on are being changed
    due: 1, // process.hrtime.bigint() at which the thread takes over the lease, or 0 if the slot is free
    grid: 2,
    address: 3, // this and the next two are the queue's Part
    length: 4,
    partId: 5,
    leaseMs: 6,
    renewalMs: 7,
    number: 8, // the job's number, or 0 while the take is in flight
    token: 9,
    session: 10, // this and the next three are the take's TransactionId
    lane: 11,
    generation: 12,
    sequence: 13,
    isDone: 14, // the program has finished the job, and the node may not know yet
    entry: 15, // address of the queue's entry in the region directory
} as const;
export const SLOT_WORDS = 16;

/** The due time of a lease that needs attention only when the process exits. */
export const NEVER = (1n << 64n) - 1n;

/** What the thread needs to connect to a grid. */
export interface GridSettings {
    /** The endpoints of each node, starting with the presumed primary. */
    readonly nodes: Endpoint[][];
    readonly initialNodes: number;
    readonly segmentSize: bigint;
    /** The encoded Hello request. */
    readonly hello: Uint8Array;
    readonly timeoutMs: number;
    /** Options for node:tls, if the grid is secured. */
    readonly tls?: object;
    /** The URI in a node's certificate, up to its number. */
    readonly identityPrefix?: string;
    readonly revoked?: readonly string[];
}

/** A message to the thread. After "exit", it sets finished[0] to 1 once it has released the leases. */
export type Message =
    | {kind: "clock"}
    | {kind: "preload"}
    | {kind: "addSlots"; table: BigUint64Array}
    | {kind: "setGrid"; id: bigint; grid: GridSettings}
    | {kind: "removeGrid"; id: bigint}
    | {kind: "exit"; isClean: boolean; finished: Int32Array};
