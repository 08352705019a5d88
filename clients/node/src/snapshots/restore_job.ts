// SPDX-License-Identifier: Apache-2.0
// Has the directory's node restore a snapshot that the nodes have.
import {stat} from "node:fs/promises";
import {inspect} from "node:util";
import {describe} from "../base/arguments.js";
import {hasStatus, McompError, statusName, withUpgradeAdvice} from "../base/errors.js";
import {withJSON} from "../base/json.js";
import {type RestoreResult, Status, TableFormat_WeightType as WeightType} from "../gen/mcomp_pb.js";
import type {Op} from "../wire/frame.js";
import type {Restored} from "./restore.js";
import {SnapshotFile} from "./snapshot.js";
import {isLabel, type SnapshotInfo} from "./snapshots.js";

const FILE_NAME = /^[^/\\]+-[0-9a-f]{8}-\d{8}T\d{6}Z\.mcsnap$/;
const WEIGHT_TYPES = new Map([
    ["float32", WeightType.FLOAT32],
    ["float16", WeightType.FLOAT16],
    ["bfloat16", WeightType.BFLOAT16],
]);
const TIMEOUT_MS_MAX = 600000;

/** Options of {@link Grid.restoreSnapshot}. */
export interface RestoreOptions {
    /** Restore only these tables. Give their names, or map their names in the snapshot to those that they get. */
    readonly tables?:
        readonly string[] | ReadonlySet<string> | Readonly<Record<string, string>> | ReadonlyMap<string, string>;
    /** Give the tables this type of weights, and no optimizer. */
    readonly dtype?: "float32" | "float16" | "bfloat16";
}

/** The fields of a RestoreSpec. */
export interface JobSpec {
    readonly snapshot: string;
    readonly tables: {source: string; target: string}[];
    readonly wholeGrid: boolean;
    readonly weightType: WeightType;
}

function refuse(text: string): never {
    throw new McompError({status: "INVALID_ARGUMENT", text});
}

function checkName(name: unknown): string {
    if (typeof name !== "string") throw new TypeError(`the name of a table is ${describe(name)}: pass a string`);
    return name && !name.includes("\0") ? name : refuse(`${JSON.stringify(name)} is not a name for a table`);
}

function listTables(tables: unknown): JobSpec["tables"] {
    if (typeof tables !== "object" || tables === null)
        throw new TypeError(`tables is ${describe(tables)}: pass an array or an object with names`);
    const pairs: unknown[][] =
        tables instanceof Map
            ? [...(tables as Map<unknown, unknown>)]
            : Symbol.iterator in tables
              ? Array.from(tables as Iterable<unknown>, (name) => [name, name])
              : Object.entries(tables);
    if (pairs.length === 0) refuse("tables is empty: name a table, or omit the option to restore the whole grid");
    return pairs.map(([source, target]) => ({source: checkName(source), target: checkName(target)}));
}

/** Returns what the nodes call the snapshot, or undefined for a local file. */
async function nameSnapshot(
    snapshot: SnapshotFile | SnapshotInfo | Date | string,
    hasTables: boolean,
): Promise<string | undefined> {
    if (snapshot instanceof SnapshotFile) return undefined;
    if (snapshot instanceof Date)
        return isNaN(snapshot.getTime()) ? refuse("the date is invalid") : `@${snapshot.getTime()}000000`;
    if (typeof snapshot === "object") return snapshot.name;
    if (typeof snapshot !== "string" || !(isLabel(snapshot) || FILE_NAME.test(snapshot))) return undefined;
    const found = hasTables ? undefined : await stat(snapshot).catch(() => undefined);
    if (!found?.isFile()) return snapshot;
    if (snapshot === "newest")
        refuse('newest is both a local file and a keyword: pass "./newest" for the file, or an item of snapshots()');
    return undefined;
}

/** Returns the job for a call of restoreSnapshot(), or undefined if the snapshot is a local file. */
export async function makeJobSpec(
    snapshot: SnapshotFile | SnapshotInfo | Date | string,
    options: RestoreOptions,
): Promise<JobSpec | undefined> {
    // An option that is present but undefined is a mistake, which must not replace all data.
    const wholeGrid = !("tables" in options),
        tables = wholeGrid ? [] : listTables(options.tables),
        weightType = options.dtype === undefined ? WeightType.UNSPECIFIED : WEIGHT_TYPES.get(options.dtype);
    if (weightType === undefined) refuse(`dtype is ${inspect(options.dtype)}: use float32, float16 or bfloat16`);
    if (wholeGrid && weightType) refuse("dtype applies to tables: name them, or omit it to restore the whole grid");
    const name = await nameSnapshot(snapshot, !wholeGrid);
    if (name === undefined && !wholeGrid)
        refuse(
            "tables come only from a snapshot that the nodes have: pass its label, an item of snapshots(), or a " +
                "Date. For a local file, run 'mcomp snapshot restore FILE dict/NAME'",
        );
    return name === undefined ? undefined : {snapshot: name, tables, wholeGrid, weightType};
}

/** Runs a job. `ask` sends a request to the directory's node. Returns undefined if the whole grid is to be restored,
 *  and the node is too old for that. */
export async function runJob(
    spec: JobSpec,
    timeoutMs: number,
    gridBytes: bigint,
    ask: (op: Op) => Promise<RestoreResult>,
): Promise<Restored | undefined> {
    const requestTimeoutMs = Math.max(1, Math.ceil(Math.min(timeoutMs, TIMEOUT_MS_MAX))),
        changed = [{address: 0n, length: gridBytes, outcome: "unknown" as const}];
    let result: RestoreResult;
    try {
        result = await ask({case: "restore", value: {prepare: {...spec, requestTimeoutMs}}});
    } catch (error) {
        if (spec.wholeGrid && hasStatus(error, "UNIMPLEMENTED")) return undefined;
        throw withUpgradeAdvice(error);
    }
    try {
        while (!result.done) result = await ask({case: "restore", value: {run: result.job}});
    } catch (error) {
        if (!(error instanceof McompError)) throw error;
        const status = error.status === "NOT_FOUND" ? "UNKNOWN" : error.status,
            advice = spec.wholeGrid ? ". If the nodes now refuse requests, repeat the restore" : "",
            text = `${error.message}; its outcome is unknown${advice}`;
        throw new McompError({status, text, node: error.node, cause: error.cause, ranges: changed});
    }
    // The node has stopped before the job changed anything.
    if (result.status === Status.CANCELLED) return runJob(spec, timeoutMs, gridBytes, ask);
    const {status, message, storedBytes, zeroedBytes, finishedEarlierRun, rows} = result;
    if (status !== Status.OK)
        throw new McompError({status: statusName(status), text: message, ranges: result.changed ? changed : []});
    return withJSON({
        storedBytes,
        zeroedBytes,
        finishedEarlierRun,
        ...(message ? {regionsLost: message} : {}),
        ...(spec.wholeGrid
            ? {}
            : {rows: Object.fromEntries(spec.tables.map(({target}, i) => [target, Number(rows[i])]))}),
    });
}
