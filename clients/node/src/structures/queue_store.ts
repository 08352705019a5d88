// SPDX-License-Identifier: Apache-2.0
// The storage behind a job queue: builds its requests and sends them to the node.
import {inspect, types} from "node:util";
import {create} from "@bufbuild/protobuf";
import type {Context} from "../base/context.js";
import {fail, McompError} from "../base/errors.js";
import type {Integer} from "../base/split.js";
import type {CallOptions} from "../conn/call.js";
import {withExplicitDeadline} from "../conn/retries.js";
import type {Window} from "../conn/window.js";
import {
    type Job as JobMessage,
    JobCancelSchema,
    type JobGet,
    type JobGetResult,
    JobKeepSchema,
    JobPutUniqueSchema,
    JobRetrySchema,
    type JobScanResult,
    type JobSelectResult,
    type JobWaitResult,
    type OpenPartResult,
    type Part,
    Refusal,
    type StepResult,
} from "../gen/mcomp_pb.js";
import {Run} from "../txn/run.js";
import {longestValue} from "../wire/batches.js";
import type {GridAccess} from "./access.js";
import type {Job} from "./job.js";
import {Lease, type LeaseQueue, renewalIntervalMs} from "./leases.js";
import {MissingError} from "./long_poll.js";
import {selectBatch, valueBytes} from "./step_group.js";
import type {StepItem} from "./step_transaction.js";
import {
    awaitAll,
    checkNoKey,
    type StepOp,
    type StepOptions,
    StepRefusedError,
    StepWork,
    Structure,
} from "./structure.js";
import {encode, encodeText} from "./values.js";

const WAITING_TAKES_MAX = 1024; // of one queue at its node. More wait in the library, so that puts get past them
const PREFIX = "jobs/"; // prefix of the region name
const EXIT_TIMEOUT_MS = 1000; // time to release a job when the program exits
const KEY_BYTES_MAX = 256,
    ERROR_BYTES_MAX = 1000;
const ATTEMPTS = 5;
const BULK_JOBS = 64; // failed jobs that are retried or removed concurrently

/** Options of {@link Grid.jobs}. */
export interface QueueOptions {
    /** Size in bytes of a new queue. Default: a sixteenth of its node's free memory, from 1 to 256 MiB. */
    readonly size?: Integer | undefined;
    /** Number of attempts after which a job counts as failed. Applies only to a new queue. Default 5. */
    readonly attempts?: number | undefined;
    /** Milliseconds after which the job of a dead worker becomes available again: 1000 to 86400000. Default 30000. */
    readonly leaseMs?: number | undefined;
    /** Milliseconds before a job is retried after an error. Default 10000. */
    readonly pauseMs?: number | undefined;
    /** Factor by which the pause grows with each attempt. If it is above 1, a random pause between half and all of that
     *  is used. Default 1. */
    readonly backoff?: number | undefined;
    /** Longest pause in milliseconds that `backoff` leads to. Default 3600000. */
    readonly maxPauseMs?: number | undefined;
    /** Called by {@link Job.run} for each error, and when a job may run again because its lease expired or a {@link
     *  Worker} interrupted it. Default: print to standard error. */
    readonly onError?: ((error: unknown, job: Job) => void) | undefined;
}

/** The number of jobs in a queue, by state. */
export interface JobCounts {
    /** Jobs that can be taken now. */
    readonly waiting: number;
    /** Jobs whose delay has not elapsed. */
    readonly delayed: number;
    /** Jobs that a worker holds. */
    readonly taken: number;
    /** Jobs that have used up their attempts. */
    readonly failed: number;
}

/** A de-duplication key of 1 to 256 bytes. */
export type JobKey = string | Uint8Array;

/** Identifies one attempt at a job. The node refuses steps with an outdated token. */
type JobHandle = Pick<JobMessage, "number" | "token">;

/** How a job goes back to its queue. */
export interface Retry {
    readonly delayMs: number;
    /** The attempt does not count. */
    readonly unused?: boolean;
    /** Why the attempt failed: a text, or whatever was thrown. */
    readonly error?: unknown;
}

/** Returns a job to its queue at once, without spending an attempt. */
export const UNUSED: Retry = {delayMs: 0, unused: true};

function encodeKey(key: JobKey): Uint8Array {
    if (typeof key !== "string" && !(key instanceof Uint8Array))
        throw new TypeError(`the key of a job is a string or a Uint8Array, not ${typeof key}`);
    const bytes = typeof key === "string" ? encodeText(key, "the key", true) : Buffer.from(key);
    if (bytes.length === 0 || bytes.length > KEY_BYTES_MAX)
        throw fail("INVALID_ARGUMENT", `a key of ${bytes.length} bytes: keys of jobs have 1 to ${KEY_BYTES_MAX} bytes`);
    return bytes;
}

function encodeSelector(numberOrKey: number | JobKey): JobGet["job"] {
    if (typeof numberOrKey !== "number") return {case: "key", value: encodeKey(numberOrKey)};
    if (!(Number.isSafeInteger(numberOrKey) && numberOrKey >= 1))
        throw fail("INVALID_ARGUMENT", `${numberOrKey} is not a job number: use an integer from 1 on`);
    return {case: "number", value: BigInt(numberOrKey)};
}

/** Returns an error's text as valid UTF-8, cut between characters to the length that a node keeps. */
function encodeError(error: unknown): Uint8Array {
    if (error === undefined) return new Uint8Array();
    const isError = error instanceof Error || types.isNativeError(error),
        bytes = new Uint8Array(ERROR_BYTES_MAX);
    const text = typeof error === "string" ? error : isError ? `${error.name}: ${error.message}` : inspect(error);
    return bytes.subarray(0, new TextEncoder().encodeInto(text, bytes).written);
}

/** Returns the step that removes a job. */
export function doneStep({number, token}: JobHandle): StepOp {
    return {case: "jobDone", value: {$typeName: "mcomp.v1.JobDone", number, token}};
}

/** Returns the step that puts a job back in its queue. */
export function retryStep({number, token}: JobHandle, {delayMs, unused = false, error}: Retry): StepOp {
    const value = create(JobRetrySchema, {
        number,
        token,
        delayMs: BigInt(toDurationMs(delayMs, "delayMs")),
        unused,
        error: encodeError(error),
    });
    return {case: "jobRetry", value};
}

/** Validates a duration and rounds it up. */
export function toDurationMs(value: number, what: string): number {
    if (!(value >= 0 && value < Infinity))
        throw fail("INVALID_ARGUMENT", `${what} = ${value} is not a valid duration: use milliseconds from 0 on`);
    return Math.ceil(value);
}

export class QueueStore extends Structure implements LeaseQueue {
    readonly leaseMs: number;
    readonly renewalMs: number;
    /** The number of attempts, if the program asked for one. */
    private readonly attempts: number | undefined;
    private readonly pauseMs: number;
    private readonly backoff: number;
    private readonly maxPauseMs: number;
    readonly onError: NonNullable<QueueOptions["onError"]>;
    private lastTakesWindow: Window | undefined = undefined;

    constructor(
        access: GridAccess,
        name: string,
        {size, attempts, leaseMs = 30000, pauseMs = 10000, backoff = 1, maxPauseMs = 3600000, onError}: QueueOptions,
    ) {
        super(access, name, PREFIX + name, size, {jobs: {attempts: attempts ?? ATTEMPTS}}, attempts);
        this.attempts = attempts;
        if (attempts !== undefined && !(Number.isInteger(attempts) && attempts >= 1 && attempts <= 10000))
            throw fail("INVALID_ARGUMENT", `attempts = ${attempts}: give a number from 1 to 10000`);
        if (!(leaseMs >= 1000 && leaseMs <= 86400000))
            throw fail("INVALID_ARGUMENT", `leaseMs = ${leaseMs}: give milliseconds from 1000 to 86400000`);
        if (!(backoff >= 1 && backoff < Infinity))
            throw fail("INVALID_ARGUMENT", `backoff = ${backoff}: give a factor from 1 on, such as 2`);
        this.leaseMs = Math.ceil(leaseMs);
        this.renewalMs = renewalIntervalMs(leaseMs);
        this.pauseMs = toDurationMs(pauseMs, "pauseMs");
        this.backoff = backoff;
        this.maxPauseMs = toDurationMs(maxPauseMs, "maxPauseMs");
        this.onError =
            onError ??
            ((error, job) => console.error(`mcomp: job ${job.number} of ${name}, attempt ${job.attempts}:`, error));
    }

    get context(): Context {
        return this.access.context;
    }

    get defaultMs(): number {
        return this.access.defaultMs;
    }

    /** Returns the window for takes that wait. The caller must enter it before anything else runs. */
    get takesWindow(): Window {
        if (!this.lastTakesWindow || this.lastTakesWindow.isRetired)
            this.lastTakesWindow = this.context.windows.get(`take ${this.region}`, WAITING_TAKES_MAX);
        return this.lastTakesWindow;
    }

    protected override checkKind({jobs}: OpenPartResult): void {
        if (!jobs) throw fail("FAILED_PRECONDITION", `the region ${PREFIX}${this.name} holds no job queue`);
        const actual = jobs.options?.attempts || ATTEMPTS;
        if (this.attempts !== undefined && this.attempts !== actual)
            throw fail(
                "FAILED_PRECONDITION",
                `${this.region} exists with attempts = ${actual}, not ${this.attempts}: omit the option to use the ` +
                    "queue with its jobs, or use a new name and pass the option wherever the queue may be created",
            );
    }

    /** Returns how a job is retried after its attempt number `attempts` has failed with this error. */
    retryAfter(attempts: number, error: unknown): Retry {
        const {pauseMs, backoff} = this;
        if (backoff === 1 || pauseMs === 0) return {delayMs: pauseMs, error};
        const fullMs = Math.min(this.maxPauseMs, pauseMs * backoff ** (attempts - 1)); // the power may be Infinity
        return {delayMs: fullMs / 2 + (Math.random() * fullMs) / 2, error};
    }

    /** Returns the step that adds a job, unless `key` is given and in use. */
    putStep(value: unknown, delayMs: number, key?: JobKey): StepItem {
        const step: StepOp =
            key !== undefined
                ? this.putUniqueStep(key, value, delayMs, 0)
                : {
                      case: "jobPut",
                      value: {
                          $typeName: "mcomp.v1.JobPut",
                          value: {$typeName: "mcomp.v1.Value", value: encode(value, this.strictValues)},
                          delayMs: BigInt(toDurationMs(delayMs, "delayMs")),
                      },
                  };
        return {structure: this, step, text: `a new job of ${this.name}`, value: ({number}) => Number(number)};
    }

    /** Returns the step that adds a job with a key. `periodMs` is 0 unless the job is periodic. */
    putUniqueStep(key: JobKey, value: unknown, delayMs: number, periodMs: number): StepOp {
        return {
            case: "jobPutUnique",
            value: create(JobPutUniqueSchema, {
                key: encodeKey(key),
                value: {value: encode(value, this.strictValues)},
                delayMs: BigInt(toDurationMs(delayMs, "delayMs")),
                periodMs: BigInt(periodMs),
            }),
        };
    }

    /** Executes puts in order, and returns the numbers of their jobs. */
    async putMany(steps: readonly StepOp[], options: CallOptions): Promise<number[]> {
        const limit = longestValue(this.context.config.maxMessage),
            tooLong = steps.findIndex((step) => valueBytes(step) > limit);
        if (tooLong >= 0)
            throw fail(
                "INVALID_ARGUMENT",
                `item ${tooLong}: a value of ${valueBytes(steps[tooLong]!)} bytes: server.max_message allows ${limit}. Raise it, or store the value in parts`,
            );
        const timed = withExplicitDeadline(options),
            numbers: number[] = [];
        try {
            await this.order.run(0, false, timed, async () => {
                while (numbers.length < steps.length)
                    for (const {number} of await this.putBatch(selectBatch(steps, numbers.length), timed))
                        numbers.push(Number(number));
            });
        } catch (cause) {
            if (!(cause instanceof McompError) || numbers.length === 0) throw cause;
            const {status, node, ranges, message} = cause;
            throw new McompError({
                status,
                node,
                ranges,
                cause,
                text: `${message}; the first ${numbers.length} jobs were added`,
            });
        }
        return numbers;
    }

    /** Executes all puts in one transaction. If the queue must be opened or grown, executes only the first. */
    private async putBatch(steps: readonly StepOp[], options: CallOptions): Promise<readonly StepResult[]> {
        this.access.checkOpen();
        const location = this.cachedLocation(0);
        if (location && steps.length > 1) {
            const work = new StepWork(location, steps, {});
            try {
                if (await new Run(this.context, work, options, this.defaultMs, false, "job_put").run())
                    return work.results;
            } catch (error) {
                this.invalidateIfMoved(location, error);
            }
        }
        return [await this.step(steps[0]!, options, false)];
    }

    async clear(options: CallOptions): Promise<void> {
        checkNoKey("clear", options);
        const timed = withExplicitDeadline(options);
        await this.order.run(0, false, timed, async () => {
            let cursor = 0n;
            do
                cursor = (
                    await this.step({case: "jobClear", value: {$typeName: "mcomp.v1.JobClear", cursor}}, timed, false)
                ).number;
            while (cursor > 0n);
        });
    }

    async get(numberOrKey: number | JobKey, options: CallOptions): Promise<JobMessage | undefined> {
        const job = encodeSelector(numberOrKey);
        return (await this.query<JobGetResult>(({part}) => ({case: "jobGet", value: {part, job}}), "jobGet", options))
            ?.job;
    }

    async cancel(numberOrKey: number | JobKey, options: CallOptions): Promise<boolean> {
        return (
            (await this.tryStep(
                {case: "jobCancel", value: create(JobCancelSchema, {job: encodeSelector(numberOrKey)})},
                options,
            )) !== undefined
        );
    }

    /** Waits for up to `waitMs` until a job can be taken, and returns whether one can. Takes nothing. Errors:
     *  MissingError. */
    async waitForJob(waitMs: number, options: CallOptions): Promise<boolean> {
        const found = await this.query<JobWaitResult>(
            ({part}) => ({case: "jobWait", value: {part, waitMs, toleratesDrop: true}}),
            "jobWait",
            options,
        );
        if (!found)
            throw new MissingError({status: "RESOURCE_EXHAUSTED", text: `there is no space for ${this.region}`});
        return found.ready;
    }

    /** Like waitForJob(), for any queues on one node of this queue's grid. */
    async selectQueue(node: number, parts: Part[], waitMs: number, options: CallOptions): Promise<JobSelectResult> {
        return (await this.access.request(
            node,
            {case: "jobSelect", value: {parts, waitMs}},
            "jobSelect",
            options,
        )) as JobSelectResult;
    }

    /** Takes a job, or returns undefined if there is none. A job that arrives after the call has failed is released. */
    async take(lease: Lease, waitMs: number, {timeoutMs, signal}: CallOptions): Promise<JobMessage | undefined> {
        const onLateResult = ({jobs}: StepResult) =>
            jobs.forEach((job) => {
                const unwanted = new Lease(this);
                unwanted.start(job);
                void unwanted.release();
            });
        const take: StepOp = {
            case: "jobTake",
            value: {$typeName: "mcomp.v1.JobTake", leaseMs: this.leaseMs, toleratesDrop: waitMs > 0},
        };
        try {
            return (
                await this.step(take, {
                    timeoutMs,
                    signal,
                    waitMs,
                    onLateResult,
                    onSend: (location, name) => lease.recordTake(location, name),
                })
            ).jobs[0];
        } catch (error) {
            lease.dropTake(!(error instanceof StepRefusedError));
            if (error instanceof StepRefusedError) return undefined;
            throw error;
        }
    }

    /** Executes a step on a leased job. Returns false if the worker has lost the job. */
    private async applyLeasedStep(step: StepOp, options: StepOptions): Promise<boolean> {
        try {
            await this.step(step, options);
            return true;
        } catch (error) {
            if (error instanceof StepRefusedError && error.refusal === Refusal.JOB_LOST) return false;
            if (error instanceof MissingError) return false;
            throw error;
        }
    }

    renew({number, token}: Lease): Promise<boolean> {
        return this.applyLeasedStep(
            {case: "jobKeep", value: create(JobKeepSchema, {number, token, leaseMs: this.leaseMs})},
            {},
        );
    }

    done(lease: Lease, options: StepOptions): Promise<boolean> {
        lease.markDone();
        return this.applyLeasedStep(doneStep(lease), options);
    }

    retry(lease: Lease, retry: Retry, options: StepOptions): Promise<boolean> {
        return this.applyLeasedStep(retryStep(lease, retry), options);
    }

    release(lease: Lease, hasFailed: boolean): Promise<boolean> {
        const options = {timeoutMs: EXIT_TIMEOUT_MS, allowWhileClosing: true};
        return lease.isDone
            ? this.done(lease, options)
            : this.retry(
                  lease,
                  hasFailed
                      ? this.retryAfter(lease.attempts, `the worker exited with status ${process.exitCode ?? 0}`)
                      : UNUSED,
                  options,
              );
    }

    async counts(options: CallOptions): Promise<JobCounts> {
        const {waiting = 0, delayed = 0, taken = 0, failed = 0} = (await this.inspect(options))?.jobs ?? {};
        return {waiting: Number(waiting), delayed: Number(delayed), taken: Number(taken), failed: Number(failed)};
    }

    /** Scans from a cursor until it has `limit` failed jobs, and sorts them by number. `next` is 0 at the end. */
    async scanFailed(from: bigint, limit: number, options: CallOptions): Promise<{jobs: JobMessage[]; next: bigint}> {
        const found: JobMessage[] = [];
        options = withExplicitDeadline(options);
        do {
            const fields = {from, onlyFailed: true, limit: Math.min(limit - found.length, 0xffffffff)};
            const page = await this.query<JobScanResult>(
                ({part}) => ({case: "jobScan", value: {part, ...fields}}),
                "jobScan",
                options,
            );
            found.push(...(page?.jobs ?? []));
            from = page?.next ?? 0n;
        } while (from > 0n && found.length < limit);
        return {jobs: found.sort((a, b) => Number(a.number - b.number)), next: from};
    }

    /** Applies a step to each failed job at most once, even if it fails again meanwhile. Returns the number of jobs
     *  that were changed. */
    async changeFailed(stepFor: (job: JobHandle) => StepOp, options: CallOptions): Promise<number> {
        const seen = new Set<bigint>();
        options = withExplicitDeadline(options);
        let changed = 0,
            from = 0n;
        do {
            const {jobs, next} = await this.scanFailed(from, BULK_JOBS, options),
                unseen = jobs.filter(({number}) => !seen.has(number));
            unseen.forEach(({number}) => seen.add(number));
            changed += (await awaitAll(unseen.map((job) => this.applyLeasedStep(stepFor(job), options)))).filter(
                Boolean,
            ).length;
            from = next;
        } while (from > 0n);
        return changed;
    }
}
