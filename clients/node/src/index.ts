// SPDX-License-Identifier: Apache-2.0
/** Client of mcomp, the memory of N machines as one flat array of bytes.
 *
 *  Begin with {@link Grid.open}; snapshot files are read with {@link SnapshotFile.open}.
 *  @packageDocumentation */
/// <reference types="node" preserve="true" />
import "./base/runtime.js";
import "./inspect.js";
export type {CallOptions} from "./conn/call.js";
export {type Endpoint, type GridConfig, loadConfig, type NodeConfig, parseConfig} from "./base/config.js";
export type {AddOptions, Allowance, DeleteOptions, Dictionary, DictionaryOptions, Entry, ExpireOptions, Key, Limiter, LimiterOptions, ScanOptions, SetOptions}
    from "./structures/dictionary.js";
export type {CachedDictionary} from "./structures/dictionary.js";
export type {NearCacheOptions} from "./structures/cached_reader.js";
export type {NearCacheStats} from "./base/near_cache.js";
export {CompareFailed, McompError, type Mismatch, type Outcome, type RangeOutcome, type StatusName} from "./base/errors.js";
export {Grid, type GridEvents, type GridOptions, type McasWord, type NodeStatus, type ReadRange, type SwapResult, type WriteRange} from "./grid.js";
export {type CallInfo, type ConnectionInfo, openTelemetry, type Span, type Telemetry} from "./base/hooks.js";
export type {DelayOptions, Job, JobState, RetryOptions, TakeOptions} from "./structures/job.js";
export type {FailedPage, FailedPageOptions, PutOptions, Queue} from "./structures/jobs.js";
export type {JobCounts, JobKey, QueueOptions} from "./structures/queue_store.js";
export type {Worker, WorkerOptions} from "./structures/worker.js";
export type {Lock, LockHolder, LockOptions, LockState} from "./data/locks.js";
export type {Log, LogEntry, LogOptions, LogState, ReadOptions} from "./structures/logs.js";
export {type Diagnosis, Latency, type LatencyBucket, type MapCell, type OperationStats, type PeerState, type PreparedTransaction, type WriteMap}
    from "./data/stats.js";
export type {CompareResult} from "./txn/plan.js";
export type {RegionInfo} from "./regions/directory.js";
export {Region} from "./regions/region.js";
export type {NewRegion} from "./regions/regions.js";
export type {Restored} from "./snapshots/restore.js";
export type {RestoreOptions} from "./snapshots/restore_job.js";
export type {CommitOptions} from "./txn/run.js";
export {SnapshotFile, type SnapshotHeader} from "./snapshots/snapshot.js";
export type {SnapshotInfo, SnapshotList} from "./snapshots/snapshots.js";
export type {Integer} from "./base/split.js";
export type {RefusedStep} from "./structures/step_transaction.js";
export {type CommitResult, Transaction} from "./data/transaction.js";
export type {Change, Watch} from "./data/watch.js";
