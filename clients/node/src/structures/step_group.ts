// SPDX-License-Identifier: Apache-2.0
// Sends consecutive steps that wait for the same key as one transaction, whose steps the node runs in order. Otherwise
// each would need a round trip of its own. A get that follows a put joins too: it returns what that put has stored.
import type {Context} from "../base/context.js";
import {McompError, type Why} from "../base/errors.js";
import {operationName} from "../base/hooks.js";
import {Call, type CallOptions} from "../conn/call.js";
import type {DictEntry, DictPut, StepResult} from "../gen/mcomp_pb.js";
import {contentOf, copyBytes} from "../wire/text.js";
import type {Ticket} from "./call_order.js";
import {isOutage} from "./long_poll.js";
import type {PartLocation} from "./opener.js";
import type {StepOp} from "./structure.js";

const STEPS_MAX = 100; // the node's limit
const STEP_BYTES = 96; // what a step stores besides its key and value
const DICT_BYTES = 16 << 10; // the steps on one key share a block
const QUEUE_BYTES = 512 << 10;
const BATCH_BYTES = 128 << 10; // fits into the max_message of any node that has queues
const ROUNDING_MS = 0.001;
const DEADLINE_SPREAD = 0.1; // fraction of its timeout by which a member may time out early

/** The kinds of steps that may join a group, and the maximum bytes of such a group. */
const GROUP_BYTES = new Map<StepOp["case"], number>([
    ["dictPut", DICT_BYTES],
    ["dictPutKeepExpiry", DICT_BYTES],
    ["dictAdd", DICT_BYTES],
    ["dictAddIfPresent", DICT_BYTES],
    ["dictRemove", DICT_BYTES],
    ["jobPut", QUEUE_BYTES],
    ["jobPutUnique", QUEUE_BYTES],
    ["logAppend", 60000], // the node's limit
]);

type PutFields = Partial<Pick<DictPut, "key" | "value">>;

export function valueBytes(step: StepOp): number {
    return contentOf((step.value as PutFields).value?.value)?.length ?? 0;
}

/** Returns the calls that can share a transaction, starting with `first`, which has waited for its lock and has it. */
export function collectGroup(first: Ticket, maxMessage: number): Ticket[] {
    const members: Ticket[] = [];
    const {deadline, isDefault} = first.wait!;
    const latest = deadline + first.wait!.timeoutMs * DEADLINE_SPREAD;
    let last = first.step!;
    for (let claim = first.keyClaim, bytes = 0; claim && members.length < STEPS_MAX; claim = claim.next) {
        const {step, getKey, wait, structureClaim} = claim.ticket;
        if (!wait || !structureClaim.isGranted || (claim.ticket !== first && !wait.isUnderWay())) break;
        if (wait.isDefault !== isDefault) break;
        wait.restartTimeout(first.wait!.getStartTime() ?? 0);
        if (wait.deadline < deadline - ROUNDING_MS || wait.deadline > latest) break;
        if (step) {
            bytes += STEP_BYTES + ((step.value as PutFields).key?.length ?? 0) + valueBytes(step);
            if (bytes > Math.min(GROUP_BYTES.get(step.case) ?? 0, maxMessage / 2)) break;
            last = step;
        } else if (!getKey || last.case !== "dictPut" || Buffer.compare(getKey, last.value.key) !== 0) {
            break; // keys with the same hash share a lock
        }
        members.push(claim.ticket);
    }
    return members;
}

/** Returns the puts of jobs from index `start` on that go into one transaction. */
export function selectBatch(steps: readonly StepOp[], start: number): StepOp[] {
    const batch = steps.slice(start, start + STEPS_MAX);
    let bytes = 0;
    const end = batch.findIndex((step) => (bytes += valueBytes(step)) > BATCH_BYTES);
    return end < 0 ? batch : batch.slice(0, Math.max(end, 1));
}

/** A transaction in flight that has the steps of several calls. */
export interface StepGroup {
    readonly steps: readonly StepOp[];
    readonly location: PartLocation;
    /** One result for each step, or none if the node has refused a step. */
    readonly results: Promise<readonly StepResult[]>;
}

/** Returns the entry for a get that has joined a group, given the result of the put before it. */
export function storedEntry({group, stepIndex}: Ticket, {version}: StepResult): DictEntry {
    const {key, value, expireMs} = group!.steps[stepIndex]!.value as DictPut;
    let stored = value!;
    if (stored.value.case === "data") stored = {...stored, value: {case: "data", value: copyBytes(stored.value.value)}};
    return {$typeName: "mcomp.v1.DictEntry", key, value: stored, version, leftMs: expireMs};
}

/** One member's wait for its group. The result is undefined if the call has had no effect, and must be sent alone. */
export class GroupCall extends Call<StepResult | undefined> {
    private readonly group: StepGroup;

    constructor(
        context: Context,
        {signal}: CallOptions,
        private readonly ticket: Ticket,
        private readonly kind: string,
    ) {
        super(context, {signal}, Infinity, operationName(kind));
        this.group = ticket.group!;
    }

    protected override touches(): ReturnType<Call<void>["touches"]> {
        return {ranges: [this.group.location.part], on: [this.group.location.node]};
    }

    protected begin(): void {
        this.group.results.then(
            (results) => this.isUnderWay() && this.succeed(results[this.ticket.stepIndex]),
            (error: unknown) => this.isUnderWay() && this.onError(error),
        );
    }

    private onError(error: unknown): void {
        if (this.kind !== "dictGet" && error instanceof McompError && (error.isOutcomeUnknown || isOutage(error)))
            this.fail({status: error.status, text: error.message, node: error.node, ranges: error.ranges});
        else this.succeed(undefined);
    }

    protected onTime(): void {} // the transaction has the deadline

    cancel(why: Why): void {
        const {address, length} = this.group.location.part;
        this.fail(this.kind === "dictGet" ? why : {...why, ranges: [{address, length, outcome: "unknown"}]});
    }
}
