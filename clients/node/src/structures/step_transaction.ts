// SPDX-License-Identifier: Apache-2.0
// Transactions that change dictionaries and queues of jobs, too.
import {create, fromBinary} from "@bufbuild/protobuf";
import type {Context} from "../base/context.js";
import {crc32} from "../base/crc32.js";
import {hasStatus, McompError, type Outcome, type RangeOutcome} from "../base/errors.js";
import type {CallOptions} from "../conn/call.js";
import {Refusal, StepSchema, type StepResult, StepResultSchema, type TransactionResult} from "../gen/mcomp_pb.js";
import {type Items, Plan, Share} from "../txn/plan.js";
import {type CommitOptions, Run} from "../txn/run.js";
import type {Spot} from "./backing_regions.js";
import {keyOf, type StepOf, type Structure} from "./structure.js";

/** A change of a dictionary or queue that was refused, and so the whole transaction. */
export interface RefusedStep {
    /** Its number among the changes of dictionaries and queues, from 0. */
    readonly step: number;
    /** `present`, `absent`: there is such a key, or none. `jobLost`: the job is done, or another worker's by now. `type`, `range`: the value is no number of
     *  this type, or the sum does not fit into 64 bits. */
    readonly reason: "present" | "absent" | "jobLost" | "type" | "range" | "other";
    /** The same for people. */
    readonly text: string;
}

/** One of a transaction. */
export interface StepItem {
    readonly structure: Structure;
    readonly step: StepOf;
    /** What it is about, for people. */
    readonly text: string;
    /** What the caller gets. */
    readonly value: (result: StepResult) => unknown;
    /** It is committed. */
    readonly onDone?: () => void;
}

const REASONS: {readonly [refusal in Refusal]?: readonly [RefusedStep["reason"], string]} = {
    [Refusal.PRESENT]: ["present", "there is such a key"],
    [Refusal.ABSENT]: ["absent", "there is no such key"],
    [Refusal.JOB_LOST]: ["jobLost", "it is done, or was given to another worker after its lease had ended"],
    [Refusal.TYPE]: ["type", "the value there is no number of this type"],
    [Refusal.RANGE]: ["range", "the sum does not fit into 64 bits"],
};

class TogetherShare extends Share {
    readonly steps: number[] = [];
    override readonly touched: {address: bigint; length: number}[] = [];

    override get hasAnswer(): boolean {
        return this.steps.length > 0 || super.hasAnswer;
    }
}

/** The results of so many steps in the answer to a Resolve, each behind its length. undefined: they are not there. */
function takeResults(answer: Uint8Array, count: number): StepResult[] | undefined {
    const found: StepResult[] = [];
    for (let at = 0; found.length < count;) {
        let length = 0, byte = 128;
        for (let shift = 0; byte >= 128 && shift < 28 && at < answer.length; shift += 7) {
            byte = answer[at++]!;
            length |= (byte & 127) << shift;
        }
        if (byte >= 128 || length > answer.length - at)
            return undefined;
        found.push(fromBinary(StepResultSchema, answer.subarray(at, at += length)));
    }
    return found;
}

class Together extends Plan {
    override readonly request = "executeSteps";
    readonly results: StepResult[] = [];
    refused: {readonly step: number; readonly refusal: Refusal} | undefined;

    constructor(items: Items, context: Context, private readonly steps: readonly StepItem[], readonly spots: readonly Spot[]) {
        super(items, context);
        spots.forEach(({node, part}, number) => {
            const share = this.shareOn(node, 0) as TogetherShare;
            share.steps.push(number);
            const key = keyOf(steps[number]!.step); // a queue or log has one end that all change
            share.touched.push({address: part.address + (key ? BigInt(crc32(key)) % part.length : 0n), length: 1});
        });
    }

    protected override makeShare(node: number): Share {
        return new TogetherShare(node);
    }

    override prepare(share: Share): "prepare" | "prepareSteps" {
        return (share as TogetherShare).steps.length > 0 ? "prepareSteps" : "prepare";
    }

    override changes(outcome: Outcome): RangeOutcome[] {
        return [...super.changes(outcome), ...(this.spots ?? []).map(({part: {address, length}}) => ({address, length, outcome}))];
    }

    override message(share: Share): ReturnType<Plan["message"]> {
        const steps = (share as TogetherShare).steps.map((number) => create(StepSchema, {part: this.spots[number]!.part, step: this.steps[number]!.step}));
        return {...super.message(share), steps};
    }

    override takeData(share: Share, result: TransactionResult): boolean {
        const numbers = (share as TogetherShare).steps, length = share.answerBytes;
        const steps = result.steps.length > 0 ? result.steps : takeResults(result.answer.subarray(length), numbers.length);
        if (steps?.length !== numbers.length || !super.takeData(share, {...result, answer: result.answer.subarray(0, length)}))
            return false;
        numbers.forEach((number, i) => this.results[number] = steps[i]!);
        return true;
    }

    override takeFailed(share: Share, result: TransactionResult): boolean {
        if (result.refusal === Refusal.UNSPECIFIED)
            return super.takeFailed(share, result);
        const step = (share as TogetherShare).steps[result.refusedStep];
        this.refused = step === undefined ? undefined : {step, refusal: result.refusal};
        return step !== undefined;
    }
}

export interface TogetherResult {
    readonly plan: Plan;
    readonly committed: boolean;
    readonly steps?: unknown[];
    readonly refused?: RefusedStep;
}

/** Commit a transaction with steps. Regions are found or made first, and full ones grow, if they can. */
export async function commitTogether(items: Items, steps: readonly StepItem[], context: Context, options: CommitOptions, defaultMs: number)
    : Promise<TogetherResult> {
    const {timeoutMs, signal} = options, calls: CallOptions = {timeoutMs, signal};
    if (options.waitMs)
        throw new McompError({status: "INVALID_ARGUMENT", text: "a transaction that changes dictionaries or queues cannot wait: leave out waitMs, or those"});
    for (;;) {
        const spots: Spot[] = [];
        for (const {structure, step} of steps)
            spots.push(await structure.locate(keyOf(step), calls));
        const plan = new Together(items, context, steps, spots);
        try {
            if (await new Run(context, plan, options, defaultMs).run()) {
                for (const {onDone} of steps)
                    onDone?.();
                return {plan, committed: true, steps: steps.map(({value}, i) => value(plan.results[i]!))};
            }
        } catch (error) {
            if (hasStatus(error, "UNIMPLEMENTED") && error.node !== undefined)
                throw new McompError({status: "UNIMPLEMENTED", node: error.node, cause: error, ranges: error.ranges,
                    text: `the server of node ${error.node} is of an earlier release, which changes dictionaries, queues and logs only in transactions on one `
                        + "node: upgrade it"});
            if (!hasStatus(error, "NOT_FOUND"))
                throw error;
            steps.forEach(({structure}, i) => structure.forget(spots[i]!)); // one is longer, or another one, since it was found
            continue;
        }
        const {refused} = plan;
        if (!refused)
            return {plan, committed: false};
        const {structure, text} = steps[refused.step]!, spot = spots[refused.step]!;
        if (refused.refusal !== Refusal.FULL) {
            const [reason, why] = REASONS[refused.refusal] ?? ["other", `the node refused it (${Refusal[refused.refusal]})`];
            return {plan, committed: false, refused: {step: refused.step, reason, text: `step ${refused.step}, ${text}: ${why}; nothing was changed`}};
        }
        await structure.grow(spot, calls);
        structure.forget(spot);
    }
}
