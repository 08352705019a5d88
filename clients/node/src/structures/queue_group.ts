// SPDX-License-Identifier: Apache-2.0
// Lets a worker ask a node about all of its queues at once. See "Workers" in docs/internals/client-library.md.
import {hasStatus} from "../base/errors.js";
import type {CallOptions} from "../conn/call.js";
import type {JobSelectResult} from "../gen/mcomp_pb.js";
import type {PartLocation} from "./opener.js";
import type {QueueStore} from "./queue_store.js";

/** With so few queues, trying each costs no more than asking their nodes first. */
const UNGROUPED_MAX = 4;
/** Most queues in one JobSelect. */
const GROUP_MAX = 1024;

/** What one request can wait for. */
export abstract class Watchable {
    /** A waiting request is in flight. It stays so while the worker runs jobs of other queues. */
    isWatched = false;
    /** The last request met an outage. This is skipped until its wait gets a response, so that it does not delay the
     *  other queues. */
    isDown = false;

    constructor(readonly store: QueueStore) {}

    /** Returns true as soon as a take is worth trying, or false after `waitMs`. */
    abstract waitForJob(waitMs: number, options: CallOptions): Promise<boolean>;
}

/** One queue of a worker. Rank 0 has the highest priority. */
export class Source extends Watchable {
    group: QueueGroup | undefined;
    /** The node has refused the group, and only a take can show the cause. */
    needsTake = false;

    constructor(
        store: QueueStore,
        readonly rank: number,
    ) {
        super(store);
    }

    async waitForJob(waitMs: number, options: CallOptions): Promise<boolean> {
        if (this.group && !this.isDown) return true; // the group's wait replaces this one
        return await this.store.waitForJob(waitMs, options);
    }
}

/** The queues of one node, which a single JobSelect examines. */
export class QueueGroup extends Watchable {
    readonly sources: Source[] = [];
    readonly parts: PartLocation["part"][] = [];
    /** The first queue that has a job. */
    first: Source | undefined;
    /** There may be jobs besides that one. */
    hasMore = true;
    /** Both fields are from this time by performance.now(), or later. */
    checkedAt = -Infinity;

    constructor(
        store: QueueStore,
        private readonly node: number,
    ) {
        super(store);
    }

    async waitForJob(waitMs: number, options: CallOptions): Promise<boolean> {
        const {store, node, parts, sources} = this,
            sentAt = performance.now();
        if (sources[0]!.group !== this) return true; // another group has replaced this one
        let found: JobSelectResult;
        try {
            found = await store.selectQueue(node, parts, waitMs, options);
        } catch (error) {
            if (!hasStatus(error, "NOT_FOUND") && !hasStatus(error, "PERMISSION_DENIED")) throw error;
            for (const source of sources) source.needsTake = true;
            return true;
        }
        const checkedAt = Math.min(sentAt + Number(found.waitedUs) / 1000, performance.now());
        if (checkedAt < this.checkedAt || (waitMs > 0 && !found.ready)) return false;
        this.first = found.ready ? sources[found.index] : undefined;
        this.hasMore = found.more;
        this.checkedAt = checkedAt;
        return found.ready;
    }

    hasSameQueues({sources, parts}: QueueGroup): boolean {
        return (
            parts.length === this.parts.length &&
            parts.every(({address, length, id}, i) => {
                const own = this.parts[i]!;
                return (
                    sources[i] === this.sources[i] && own.address === address && own.length === length && own.id === id
                );
            })
        );
    }
}

/** Updates the group of each queue. Groups that have not changed keep their state. */
export function regroup(sources: readonly Source[]): void {
    if (sources.length <= UNGROUPED_MAX) return;
    const groups: QueueGroup[] = [],
        newest = new Map<number, QueueGroup>();
    for (const source of sources) {
        const {store} = source,
            location = store.cachedLocation(0);
        if (!location || source.isDown || source.needsTake || store.context !== sources[0]!.store.context) {
            source.group = undefined;
            continue;
        }
        let group = newest.get(location.node);
        if (!group || group.parts.length === GROUP_MAX) {
            group = new QueueGroup(store, location.node);
            groups.push(group);
            newest.set(location.node, group);
        }
        group.sources.push(source);
        group.parts.push(location.part);
    }
    for (const group of groups)
        if (!group.sources[0]!.group?.hasSameQueues(group)) for (const source of group.sources) source.group = group;
}
