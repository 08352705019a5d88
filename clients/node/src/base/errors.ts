// SPDX-License-Identifier: Apache-2.0
// What can fail, and how it is told.
import {Status} from "../gen/mcomp_pb.js";
import {forJSON, withJSON} from "./json.js";
import {showNames} from "./names.js";

/** Name of a status, as in the protocol. */
export type StatusName = Exclude<keyof typeof Status, "UNSPECIFIED" | "OK">;

/** What became of a range of addresses: `done`: it happened, and was acknowledged; `notDone`: it did not and will not; `unknown`: it was sent, and no
 *  answer came, so it may have happened, may happen yet, or never. */
export type Outcome = "done" | "notDone" | "unknown";

/** Bytes [address, address + length) of a call, and what became of them. */
export interface RangeOutcome {
    readonly address: bigint;
    readonly length: bigint;
    readonly outcome: Outcome;
}

/** Why something failed, before it is told to a caller. */
export interface Why {
    readonly status: StatusName;
    readonly text: string;
    readonly node?: number | undefined;
    readonly cause?: unknown;
    /** Whose the bytes are, if a node says that they are not its own. */
    readonly owner?: {readonly node: number; readonly address: string; readonly secondAddress: string};
}

export interface Failure extends Why {
    readonly ranges?: readonly RangeOutcome[];
}

/** What all calls fail with, save `TypeError` and `RangeError` for arguments that are no numbers, addresses or bytes at all.
 *
 *  `message` is one line for people: what is wrong, and what would be right. Programs look at `status`:
 *
 *  | status | what happened |
 *  | --- | --- |
 *  | `OUT_OF_RANGE` | a byte lies outside the grid, or there is no such node; nothing was sent |
 *  | `INVALID_ARGUMENT` | the call, or a configuration, can never succeed as it is; nothing was done |
 *  | `DEADLINE_EXCEEDED` | no answer within the time-out; look at `ranges` |
 *  | `UNAVAILABLE` | a node cannot be reached, or a connection was lost with something under way that must not be repeated; look at `ranges` |
 *  | `CANCELLED` | the call's `AbortSignal` fired, or the grid was closed; look at `ranges` |
 *  | `ABORTED` | others were in the way of a transaction at each attempt; nothing was changed |
 *  | `FAILED_PRECONDITION` | a node's configuration is not ours; the message has both values; nothing was done there |
 *  | `RESOURCE_EXHAUSTED` | a limit of a node is reached; nothing was done there |
 *  | `DATA_LOSS` | a snapshot file is damaged where it was to be read |
 *  | `PERMISSION_DENIED` | the user has no right to do that, and the message names the setting that would give it; or a served snapshot is read-only |
 *  | `UNAUTHENTICATED` | the grid takes only who has a certificate of it, or the certificate is not valid; the message says which |
 *
 *  A call that an `AbortSignal` ended has the `name` "AbortError", as is usual, and the signal's reason as `cause`.
 *
 *  `JSON.stringify()`, and loggers that use it, get all of this, addresses and lengths as text. */
export class McompError extends Error {
    /** Name of the status, as in the protocol. */
    readonly status: StatusName;
    /** Number of the node that failed, or undefined when none is to blame. */
    readonly node: number | undefined;
    /** What became of each part of the call's ranges, in the order of the call, neighbours of one outcome merged. A read changes nothing, so what has no
     *  answer is `notDone`. Of a transaction: the ranges of its writes and adds, all with one outcome. */
    readonly ranges: readonly RangeOutcome[];

    /** */
    constructor(failure: Failure) {
        super(showNames(failure.text), failure.cause === undefined ? undefined : {cause: failure.cause});
        this.name = failure.status === "CANCELLED" ? "AbortError" : "McompError";
        this.status = failure.status;
        this.node = failure.node;
        this.ranges = (failure.ranges ?? []).map(withJSON);
    }

    /** All that the error tells, in a form that JSON has, and that can be sent to other threads. */
    toJSON(): Record<string, unknown> {
        const {name, message, status, node, ranges, isOutcomeUnknown, stack, cause} = this;
        return forJSON({name, message, status, node, ranges, isOutcomeUnknown, stack, cause}) as Record<string, unknown>;
    }

    /** Some of it may have been done, may be yet, or never: it was sent and not answered. */
    get isOutcomeUnknown(): boolean {
        return this.ranges.some((range) => range.outcome === "unknown");
    }
}

/** A compare of a transaction that found other bytes. */
export interface Mismatch {
    /** Which one, from 0 in the order in which they were added. */
    readonly compare: number;
    /** What was there, if the node told: it does of compares of at most 64 bytes on one node, as a rule. */
    readonly found: Buffer | undefined;
}

/** What {@link Transaction.commitOrThrow} fails with if a compare found other bytes, or a dictionary or queue refused a change. Its status is `ABORTED`:
 *  nothing was changed. */
export class CompareFailed extends McompError {
    /** Compares that are known to have failed; with several nodes others may have failed, too. */
    readonly mismatches: readonly Mismatch[];

    /** @internal */
    constructor(mismatches: readonly Mismatch[], text = `compare ${mismatches[0]?.compare ?? 0} found other bytes than it expects; nothing was changed`) {
        super({status: "ABORTED", text});
        this.name = "CompareFailed";
        this.mismatches = mismatches;
    }

    override toJSON(): Record<string, unknown> {
        const mismatches = this.mismatches.map(({compare, found}) => ({compare, found: found?.toString("hex")}));
        return {...super.toJSON(), mismatches};
    }
}

/** A caller has taken away memory that his call was to read into, or to write. */
export const MEMORY_GONE: Why = {status: "INVALID_ARGUMENT", text: "the memory of the call was transferred (for example by postMessage()) or has shrunk "
    + "before the call had ended: do not touch it until then, or pass a copy"};

/** Name of a status of the wire; numbers that we do not know are UNKNOWN. */
export function statusName(status: Status): StatusName {
    const name = Status[status];
    return name === undefined || name === "UNSPECIFIED" || name === "OK" ? "UNKNOWN" : name as StatusName;
}

const NOTHING_DONE = new Set<StatusName>(["INVALID_ARGUMENT", "DEADLINE_EXCEEDED", "PERMISSION_DENIED", "RESOURCE_EXHAUSTED", "FAILED_PRECONDITION",
    "OUT_OF_RANGE", "UNIMPLEMENTED", "UNAVAILABLE", "WRONG_NODE", "DATA_LOSS", "UNAUTHENTICATED"]);

/** A node that answers with this status has done nothing. */
export function nothingWasDone(status: StatusName): boolean {
    return NOTHING_DONE.has(status);
}

export function fail(status: StatusName, text: string): McompError {
    return new McompError({status, text});
}

export function hasStatus(error: unknown, status: string): error is McompError {
    return error instanceof McompError && error.status === status;
}

/** Returns a handler for Promise.catch() that turns errors with one of these statuses into undefined, and rethrows all others. */
export function ignoreStatus(...statuses: StatusName[]): (error: unknown) => undefined {
    return (error) => {
        if (!statuses.some((status) => hasStatus(error, status)))
            throw error;
        return undefined;
    };
}

/** Adds the remedy to a node's error about a request or step that it does not know. Returns other errors unchanged. */
export function withUpgradeAdvice(error: unknown): unknown {
    if (!hasStatus(error, "UNIMPLEMENTED"))
        return error;
    const {status, node, ranges, message} = error;
    return new McompError({status, node, ranges, cause: error, text: `${message}: upgrade the servers first`});
}
