// SPDX-License-Identifier: Apache-2.0
// Takes jobs from several queues in order of priority, without polling.
import {type Interruption, type Job, takeJob} from "./job.js";
import {isOutage, pauseForRetry, REQUEST_WAIT_MS} from "./long_poll.js";
import type {QueueStore} from "./queue_store.js";

const LONG_SLEEP_MS = 1000;

/** A queue, and what the selector knows about it. */
interface Source {
    readonly store: QueueStore;
    /** A JobWait request is in flight. It stays so while the worker runs jobs of other queues. */
    isWatched: boolean;
    /** The last take met an outage. The queue is skipped until its JobWait gets a response, so that it does not delay
     *  the others. */
    isDown: boolean;
}

/** The source of jobs for one worker loop. */
export class QueueSelector<Value> {
    private readonly sources: Source[];
    private readonly closing = new AbortController();
    private failure: {readonly error: unknown} | undefined;
    /** The last job ended a long sleep, so the queues are probably empty: sleep without trying them. */
    private wasIdle = false;
    private wake = () => {};
    private readonly onStop = () => this.wake();

    /** `stop` ends the wait for a job. `interrupt` fires later, and also cancels a take that does not wait. */
    constructor(
        stores: readonly QueueStore[],
        private readonly stop: AbortSignal,
        private readonly interrupt: Interruption,
    ) {
        this.sources = stores.map((store) => ({store, isWatched: false, isDown: false}));
        stop.addEventListener("abort", this.onStop);
    }

    /** Returns a job of the first queue that has one, waiting if necessary. Once `stop` has fired, it returns undefined
     *  or fails with CANCELLED. */
    async next(): Promise<Job<Value> | undefined> {
        const {sources, stop, interrupt} = this;
        if (sources.length === 1)
            return await takeJob(sources[0]!.store, {waitMs: Infinity, timeoutMs: Infinity, signal: stop}, interrupt);
        if (this.wasIdle) await this.sleep();
        while (!stop.aborted) {
            if (this.failure) throw this.failure.error;
            for (const source of sources) {
                const job = source.isDown || stop.aborted ? undefined : await this.tryTake(source);
                if (job) return job;
            }
            await this.sleep();
        }
        return undefined;
    }

    /** Cancels the requests that are in flight. */
    close(): void {
        this.stop.removeEventListener("abort", this.onStop);
        this.closing.abort();
    }

    /** Waits until a queue may have a job. */
    private async sleep(): Promise<void> {
        if (this.stop.aborted || this.failure) return;
        const started = performance.now();
        this.sources.forEach((source) => void this.watch(source));
        await new Promise<void>((resolve) => (this.wake = resolve));
        this.wasIdle = performance.now() - started >= LONG_SLEEP_MS;
    }

    private async tryTake(source: Source): Promise<Job<Value> | undefined> {
        const {store} = source,
            {interrupt} = this;
        try {
            return await takeJob(
                store,
                {timeoutMs: Math.min(store.defaultMs, store.context.connectTimeoutMs), signal: interrupt.signal},
                interrupt,
            );
        } catch (error) {
            if (!isOutage(error)) throw error;
            source.isDown = true;
            void this.watch(source);
            return undefined;
        }
    }

    /** Wakes next() when the queue has a job, or when waiting has failed for good. Does nothing if the queue is already
     *  being watched. */
    private async watch(source: Source): Promise<void> {
        if (source.isWatched) return;
        const {store} = source,
            options = {timeoutMs: REQUEST_WAIT_MS + store.defaultMs, signal: this.closing.signal};
        source.isWatched = true;
        try {
            for (let isReady = false; !isReady; ) {
                try {
                    isReady = await store.waitForJob(REQUEST_WAIT_MS, options);
                    source.isDown = false;
                } catch (error) {
                    await pauseForRetry(error, Infinity);
                }
            }
        } catch (error) {
            this.failure ??= {error};
        }
        source.isWatched = false;
        this.wasIdle = false;
        this.wake();
    }
}
