// SPDX-License-Identifier: Apache-2.0
// A worker that serves job queues in order of priority, and stops gracefully. See docs/use/jobs.md.
import {once, setMaxListeners} from "node:events";
import {types} from "node:util";
import {callAt, type Context, now} from "../base/context.js";
import {fail, hasStatus} from "../base/errors.js";
import type {Job} from "./job.js";
import {QueueSelector} from "./queue_selector.js";
import {type QueueStore, toDurationMs} from "./queue_store.js";

const STOP_SIGNALS = ["SIGTERM", "SIGINT"] as const;
// with the default grace period and Grid.close(), a stop takes less than the 10 s that Docker waits
const RELEASE_MS = 800;

/** Options of {@link Grid.worker}. */
export interface WorkerOptions {
    /** Milliseconds that a running job has to finish after the worker was stopped. Default 8000, which is less than
     *  Docker waits. */
    readonly graceMs?: number | undefined;
    /** Stops the worker when it fires, as {@link Worker.stop} does. */
    readonly signal?: AbortSignal | undefined;
    /** @internal Milliseconds for returning a job after the grace period. Tests raise it, because their machine may be
     *  overloaded. */
    readonly releaseMs?: number | undefined;
}

/** The signal handlers of the running workers. They share one listener, so that any number of them causes no warning
 *  about a leak. */
const signalHandlers = new Set<() => void>();
const dispatchSignal = () => signalHandlers.forEach((handler) => handler());

function addSignalHandler(handler: () => void): void {
    // workers must stop before a listener of the program closes the grid
    if (signalHandlers.size === 0) STOP_SIGNALS.forEach((name) => process.prependListener(name, dispatchSignal));
    signalHandlers.add(handler);
}

function removeSignalHandler(handler: () => void): void {
    if (signalHandlers.delete(handler) && signalHandlers.size === 0)
        STOP_SIGNALS.forEach((name) => process.off(name, dispatchSignal));
}

/** The workers that were stopped, and still have a loop running. */
const stoppedWorkers = new Set<Worker>();

/** Returns a promise for each unfinished job of a grid's stopped workers. It settles when the job has finished, or has
 *  been interrupted. */
export function jobsInGracePeriod(context: Context): Promise<unknown>[] {
    return [...stoppedWorkers].flatMap((worker) => worker.watchJobs(context));
}

/** Takes jobs from one or more queues, always from the first that has one. Create it with {@link Grid.worker}. For
 *  concurrency, run several loops.
 *
 *  On {@link stop}, SIGTERM or SIGINT, it takes no more jobs, and its loops end when their jobs have finished. A job
 *  that is still running after `graceMs`, or at a second signal, is interrupted: its `lost` signal fires, and it goes
 *  back to its queue without spending an attempt. The worker handles these signals only while a loop is running. */
export class Worker<Value = unknown> {
    private readonly graceMs: number;
    private readonly releaseMs: number;
    private readonly signal: AbortSignal | undefined;
    private readonly stopping = new AbortController();
    private readonly interrupting = new AbortController();
    /** Fulfilled when the grace period is over, or the last loop of the stopped worker has exited. */
    private readonly graceEnd = Promise.withResolvers<void>();
    private graceTimer: NodeJS.Timeout | undefined;
    /** The running jobs, each with its release once it has been interrupted. */
    private readonly running = new Map<Job<Value>, Promise<void> | undefined>();
    private loops = 0;
    private wasSignalled = false;
    private readonly onAbort = () => this.stop();
    private readonly onSignal = () => {
        this.stop();
        if (this.wasSignalled) this.interrupting.abort();
        this.wasSignalled = true;
    };

    /** @internal Use {@link Grid.worker}. */
    constructor(
        private readonly stores: readonly QueueStore[],
        {graceMs = 8000, signal, releaseMs = RELEASE_MS}: WorkerOptions,
    ) {
        if (stores.length === 0) throw fail("INVALID_ARGUMENT", "a worker needs at least one queue");
        this.graceMs = toDurationMs(graceMs, "graceMs");
        this.releaseMs = releaseMs;
        this.signal = signal;
        this.interrupting.signal.addEventListener("abort", () => this.graceEnd.resolve());
        setMaxListeners(0, this.stopping.signal, this.interrupting.signal); // each loop adds listeners
    }

    /** Makes the worker stop gracefully, and returns at once. A worker that was stopped cannot be started again.
     *  To wait for its jobs, await {@link run} or {@link Grid.close}. */
    stop(): void {
        if (this.stopping.signal.aborted) return;
        this.stopping.abort();
        if (this.loops === 0) return;
        this.graceTimer = callAt(now() + this.graceMs, () => this.interrupting.abort());
        stoppedWorkers.add(this as Worker);
    }

    /** @internal Implements jobsInGracePeriod(). */
    watchJobs(context: Context): Promise<unknown>[] {
        if (!this.stores.some((store) => store.context === context)) return [];
        return [...this.running.keys()].map(async (job) => {
            if (!job.lost.aborted) await Promise.race([once(job.lost, "abort"), this.graceEnd.promise]);
            await this.running.get(job);
        });
    }

    /** Runs each job with {@link Job.run} until the worker is stopped. It does not wait for `work` to return once the
     *  job has been interrupted. */
    async run(work: (data: Value, job: Job<Value>) => unknown): Promise<void> {
        if (typeof work !== "function" || types.isGeneratorFunction(work))
            throw new TypeError(
                "run() needs an ordinary or async function; a generator function would not run its jobs",
            );
        const {signal} = this.interrupting;
        for await (const job of this) {
            await job.run(
                (data) =>
                    new Promise((resolve, reject) => {
                        const onInterrupt = () => reject(signal.reason);
                        signal.addEventListener("abort", onInterrupt);
                        void Promise.try(work, data, job)
                            .then(resolve, reject)
                            .finally(() => signal.removeEventListener("abort", onInterrupt));
                    }),
            );
        }
    }

    /** Supports `for await (const job of worker)`. Finish each job before the next iteration, as with {@link
     *  Queue.each}. */
    async *[Symbol.asyncIterator](): AsyncGenerator<Job<Value>, void, undefined> {
        const stop = this.stopping.signal;
        const selector = new QueueSelector<Value>(this.stores, stop, {
            signal: this.interrupting.signal,
            releaseMs: this.releaseMs,
        });
        this.enterLoop();
        try {
            while (!stop.aborted) {
                const job = await selector.next().catch((error: unknown) => {
                    if (!stop.aborted || !hasStatus(error, "CANCELLED")) throw error;
                });
                if (job && stop.aborted) await job.abandon(true);
                else if (job) yield* this.supervise(job);
            }
        } finally {
            selector.close();
            this.leaveLoop();
        }
    }

    /** Yields a job to the loop's body. Releases the job if it is interrupted, or if the loop exits without finishing
     *  it. */
    private async *supervise(job: Job<Value>): AsyncGenerator<Job<Value>, void, undefined> {
        const {signal} = this.interrupting;
        let interruption: Promise<void> | undefined,
            exitedEarly = true;
        // the error is thrown below
        const onInterrupt = () =>
            this.running.set(
                job,
                (interruption = job.interrupt()).catch(() => {}),
            );
        this.running.set(job, undefined);
        job.countExitUntil(this.stopping.signal);
        signal.addEventListener("abort", onInterrupt);
        try {
            yield job;
            exitedEarly = false;
        } finally {
            signal.removeEventListener("abort", onInterrupt);
            await this.running.get(job);
            this.running.delete(job);
            await interruption;
            if (exitedEarly) await job.abandon(this.stopping.signal.aborted);
        }
    }

    private enterLoop(): void {
        if (this.signal?.aborted) this.stop();
        this.loops++;
        this.signal?.addEventListener("abort", this.onAbort);
        addSignalHandler(this.onSignal);
    }

    private leaveLoop(): void {
        if (--this.loops > 0) return;
        clearTimeout(this.graceTimer);
        if (stoppedWorkers.delete(this as Worker)) this.graceEnd.resolve();
        this.signal?.removeEventListener("abort", this.onAbort);
        removeSignalHandler(this.onSignal);
    }
}
