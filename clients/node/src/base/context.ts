// SPDX-License-Identifier: Apache-2.0
// What all parts of an open grid share.
import {performance} from "node:perf_hooks";
import type {Attempt} from "../txn/attempt.js";
import type {Call} from "../conn/call.js";
import type {TimedList} from "./clock.js";
import type {Endpoint, GridConfig} from "./config.js";
import type {Connection} from "../conn/connection.js";
import type {Windows} from "../conn/window.js";
import type {Epochs} from "./epochs.js";
import type {Why} from "./errors.js";
import type {List} from "./lists.js";
import type {NearCache} from "./near_cache.js";
import type {NodeTable} from "../conn/endpoints.js";
import type {Identity} from "../conn/tls.js";
import type {Shape} from "./split.js";
import type {LineLocks} from "../txn/line_locks.js";
import type {Throttle} from "../txn/throttle.js";

export interface Context extends Shape {
    readonly config: GridConfig;
    /** Bytes of the initial nodes. The region directory ends at this address. */
    readonly initialSize: bigint;
    /** false: of the configuration only addresses are known, and it is being learnt. */
    readonly isKnown: boolean;
    readonly clientName: string;
    /** The name that the user gave, or that of the running program. */
    readonly program: string;
    /** undefined: the grid is not secured. */
    readonly identity: Identity | undefined;
    /** Of one attempt to connect, Hello included. */
    readonly connectTimeoutMs: number;
    /** Bytes of each node's memory may be lost, and then it has another id than here; undefined: that does not matter. */
    readonly firstMemory: Map<number, bigint> | undefined;
    /** Those of regions, as the nodes told them last. */
    readonly epochs: Epochs;
    /** Writes are sent again, too, when a connection is lost. */
    readonly retryWrites: boolean;
    readonly protectStructures: boolean;
    readonly strictNames: boolean;
    /** Values that would come back changed are refused instead of converted. */
    readonly strictValues: boolean;
    /** Calls under way, which the end of the grid ends. */
    readonly calls: TimedList<Call<unknown>>;
    readonly windows: Windows;
    /** Transactions whose decision not all nodes have acknowledged. */
    readonly attempts: List<Attempt>;
    /** Of transactions on the same words. */
    readonly turns: LineLocks;
    /** The key lists the throttle's nodes. */
    readonly throttles: Map<string, Throttle>;
    /** The near caches by region name, least recently opened first. Created on first use. */
    nearCaches?: Map<string, NearCache>;
    /** Where the processes of each node are. */
    readonly nodes: NodeTable;
    /** A connection can be used, or why it cannot. */
    onConnection(node: number, why: Why | undefined, address: Endpoint): void;
    /** The connection to a node; made when first needed. */
    conn(node: number): Connection;
}

const TIMER_MAX = 0x7fffffff;

/** Milliseconds of a clock that only goes forward. */
export function now(): number {
    return performance.now();
}

/** Call back at a time of now(), or earlier where that is weeks ahead. What has come by then is read before: an answer that is there counts, however late
 *  we look. */
export function callAt(at: number, callback: () => void): NodeJS.Timeout {
    return setTimeout(() => setImmediate(callback), Math.min(TIMER_MAX, Math.max(0, Math.ceil(at - now()))));
}

let awaited = 0;
let alive: NodeJS.Timeout | undefined;

/** Somebody awaits something: the process lives until as many have called letGo(). What is done for him, sockets and timers, does not keep it alive. */
export function hold(): void {
    if (awaited++ === 0)
        (alive ??= setInterval(() => {}, TIMER_MAX)).ref();
}

export function letGo(): void {
    if (--awaited === 0)
        alive!.unref();
}

/** Before the next try after so many failures: the full pause doubles with each, from first to last; a random part of it, between half and all, is waited. */
export function backoff(failures: number, first: number, last: number): number {
    const full = Math.min(last, first * 2 ** Math.min(failures - 1, 30));
    return full / 2 + Math.random() * full / 2;
}
