// SPDX-License-Identifier: Apache-2.0
// A circuit breaker that turns an outage into quick cache misses.
import {callAt, now} from "../base/context.js";
import type {CallOptions, Dictionary} from "../index.js";
import {isUnreachable} from "./source.js";

const OUTDATED_MAX = 100000;
const DELETE_KEYS = 1000; // outdated keys that are removed in one call
const OUTAGE_WAIT_MS = 3;
const PROBE_TIMEOUT_MS = 2000; // a probe may have to connect, and to create the dictionary

export type Operation<Result> = (dictionary: Dictionary, options: CallOptions) => Promise<Result>;

/** After a timeout, callers wait only briefly, until the keys that timed out can be read again. Their requests are
 *  still sent, so that nodes that are up serve hits and miss no invalidation. */
export class Breaker {
    /** The keys of the call that detected the outage, or undefined if there is none. */
    private failedKeys: readonly string[] | undefined;
    /** The keys of failed writes. Their old values may survive the outage, so they are hidden until they are removed. */
    private readonly outdated = new Set<string>();
    private isOpen = false;
    private isProbing = false;
    private hasWarned = false;

    constructor(
        private readonly open: () => Promise<Dictionary>,
        private readonly timeoutMs: number,
    ) {}

    /** Returns the result of an operation on these keys, or `miss` during an outage. */
    run<Result>(
        keys: readonly string[],
        miss: Result,
        operation: Operation<Result>,
        isWrite: boolean,
    ): Promise<Result> {
        const isOutage = this.failedKeys !== undefined;
        if (isOutage || this.outdated.size > 0) void this.probe();
        if (!isWrite && keys.some((key) => this.outdated.has(key))) return Promise.resolve(miss);
        const recordFailure = () => {
            if (isWrite && this.outdated.size < OUTDATED_MAX) keys.forEach((key) => this.outdated.add(key));
            return miss;
        };
        // Only the probe waits: a pending promise would keep the value of each call that subscribes to it.
        if (isOutage && !this.isOpen) return Promise.resolve(recordFailure());
        return new Promise((resolve, reject) => {
            let isOver = false;
            const giveUp = () => {
                if (!isOver && !isOutage) {
                    this.failedKeys ??= keys;
                    void this.probe();
                }
                isOver = true;
                resolve(miss);
            };
            const timer = callAt(now() + (isOutage ? OUTAGE_WAIT_MS : this.timeoutMs), () => {
                giveUp();
                if (!this.isOpen) this.warn("its dictionary is not open yet"); // opening may wait forever
            });
            void this.open()
                .then((dictionary) => {
                    this.isOpen = true;
                    return isOver ? recordFailure() : operation(dictionary, {timeoutMs: this.timeoutMs});
                })
                .then(resolve, (error: unknown) => {
                    if (!isUnreachable(error)) return reject(error);
                    recordFailure();
                    giveUp();
                    this.warn(error.message);
                })
                .finally(() => {
                    isOver = true;
                    clearTimeout(timer);
                });
        });
    }

    private warn(reason: string): void {
        if (this.hasWarned || !this.failedKeys) return;
        this.hasWarned = true;
        process.emitWarning(`mcomp: the cache reports misses until the grid responds: ${reason}`);
    }

    private async probe(): Promise<void> {
        if (this.isProbing) return;
        this.isProbing = true;
        try {
            const dictionary = await this.open();
            this.isOpen = true;
            const options = {timeoutMs: Math.max(this.timeoutMs, PROBE_TIMEOUT_MS)};
            await dictionary.getMany(this.failedKeys ?? [], options);
            for (const keys = [...this.outdated]; keys.length > 0;) {
                const batch = keys.splice(-DELETE_KEYS);
                await dictionary.deleteMany(batch, options);
                batch.forEach((key) => this.outdated.delete(key));
            }
        } catch (error) {
            if (isUnreachable(error)) return;
            this.outdated.clear(); // retrying would not help, and the next call reports the error
        } finally {
            this.isProbing = false;
        }
        this.failedKeys = undefined;
        this.hasWarned = false;
    }
}
