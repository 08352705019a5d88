// SPDX-License-Identifier: Apache-2.0
// Takes jobs from several queues in order of priority, without polling.
import {setMaxListeners} from "node:events";
import {setTimeout as sleep} from "node:timers/promises";
import {hasStatus} from "../base/errors.js";
import {warnOnce} from "../base/warnings.js";
import type {CallOptions} from "../conn/call.js";
import {type Interruption, type Job, takeJob} from "./job.js";
import {FULL_PAUSE_MS, isOutage, pauseForRetry, REQUEST_WAIT_MS} from "./long_poll.js";
import {regroup, Source, type Watchable} from "./queue_group.js";
import type {QueueStore} from "./queue_store.js";

const LONG_SLEEP_MS = 1000;
/** A worker that wakes up later than this after a node's response asks again. */
const REPORT_AGE_MAX_MS = 20;

function lacksSpace(source: Watchable, error: unknown): boolean {
    return source instanceof Source && hasStatus(error, "RESOURCE_EXHAUSTED");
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
        this.sources = stores.map((store, rank) => new Source(store, rank));
        setMaxListeners(0, this.closing.signal); // each wait adds a listener
        stop.addEventListener("abort", this.onStop);
    }

    /** Returns a job of the first queue that has one, waiting if necessary. Once `stop` has fired, it returns undefined
     *  or fails with CANCELLED. */
    async next(): Promise<Job<Value> | undefined> {
        const {sources, stop, interrupt} = this;
        if (sources.length === 1)
            return await takeJob(sources[0]!.store, {waitMs: Infinity, timeoutMs: Infinity, signal: stop}, interrupt);
        for (let isFirst = true; !stop.aborted; isFirst = false) {
            const validFrom = performance.now();
            regroup(sources);
            if (!isFirst || !this.expectsJob()) await this.sleep();
            if (this.failure && !stop.aborted) throw this.failure.error;
            const job = await this.tryQueues(Math.max(validFrom, performance.now() - REPORT_AGE_MAX_MS));
            if (job) return job;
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
        this.sources.forEach((source) => void this.watch(source.group ?? source));
        await new Promise<void>((resolve) => (this.wake = resolve));
        this.wasIdle = performance.now() - started >= LONG_SLEEP_MS;
    }

    /** Returns true if trying the queues is probably cheaper than waiting for them. */
    private expectsJob(): boolean {
        return this.sources.some(({group, isDown}) =>
            group ? !group.isDown && (group.first !== undefined || group.hasMore) : !isDown && !this.wasIdle,
        );
    }

    /** Takes a job from the first queue that has one. What a node has found before `validFrom` is out of date. */
    private async tryQueues(validFrom: number): Promise<Job<Value> | undefined> {
        for (const source of this.sources) {
            const {group} = source;
            if (group?.sources[0] === source && group.checkedAt < validFrom)
                await this.tryRequest(group, (options) => group.waitForJob(0, options));
            if (!group || source.needsTake) {
                const job = await this.tryTake(source);
                if (job) return job;
            } else if (group.first && group.first.rank <= source.rank && !group.isDown) {
                const job = await this.tryTake(group.first);
                group.first = undefined;
                group.checkedAt = performance.now();
                return job; // even if there is none, since nothing is known of the group's later queues
            }
        }
        return undefined;
    }

    private tryTake(source: Source): Promise<Job<Value> | undefined> {
        source.needsTake = false;
        return this.tryRequest(source, (options) => takeJob<Value>(source.store, options, this.interrupt));
    }

    /** Sends a request that does not wait. Returns undefined if the node is down, or the worker has stopped. */
    private async tryRequest<Result>(
        source: Watchable,
        send: (options: CallOptions) => Promise<Result>,
    ): Promise<Result | undefined> {
        if (source.isDown || this.stop.aborted) return undefined;
        const {defaultMs, context} = source.store;
        try {
            return await send({
                timeoutMs: Math.min(defaultMs, context.connectTimeoutMs),
                signal: this.interrupt.signal,
            });
        } catch (error) {
            if (!isOutage(error) && !lacksSpace(source, error)) throw error;
            source.isDown = true;
            void this.watch(source, error);
            if (isOutage(error)) this.spreadOutage(source);
            return undefined;
        }
    }

    /** Skips all that may be on the node of a request that has failed, since each would hold up the worker again. */
    private spreadOutage(failed: Watchable): void {
        const nodes = [failed.store.cachedLocation(0)?.node, undefined];
        for (const source of this.sources) {
            if (!nodes.includes(source.store.cachedLocation(0)?.node)) continue;
            const watchable = source.group ?? source;
            watchable.isDown = true;
            void this.watch(watchable);
        }
    }

    private async pauseForSpace({store}: Watchable): Promise<void> {
        warnOnce(`the queue ${store.name} is skipped until there is space for it: free some, or raise the quota`);
        await sleep(FULL_PAUSE_MS, undefined, {signal: this.closing.signal});
    }

    /** Wakes next() when the queue has a job or is back, or when waiting has failed for good. Does nothing if the queue is already
     *  being watched. `cause` is the error of the preceding request. */
    private async watch(source: Watchable, cause?: unknown): Promise<void> {
        if (source.isWatched) return;
        const {store} = source,
            options = {timeoutMs: REQUEST_WAIT_MS + store.defaultMs, signal: this.closing.signal};
        source.isWatched = true;
        try {
            if (lacksSpace(source, cause)) await this.pauseForSpace(source);
            for (let isReady = false; !isReady;) {
                try {
                    isReady = (await source.waitForJob(source.isDown ? 0 : REQUEST_WAIT_MS, options)) || source.isDown;
                    source.isDown = false;
                } catch (error) {
                    await (lacksSpace(source, error) ? this.pauseForSpace(source) : pauseForRetry(error, Infinity));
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
