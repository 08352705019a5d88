// SPDX-License-Identifier: Apache-2.0
// Transactions that include steps: changes to dictionaries, queues and logs.
import {type Context, now} from "../base/context.js";
import {crc32} from "../base/crc32.js";
import {hasStatus, McompError, type Outcome, type RangeOutcome, withUpgradeAdvice} from "../base/errors.js";
import {nodeOf} from "../base/split.js";
import {Admission} from "../conn/admission.js";
import {callOptions, Retries, withDeadline} from "../conn/retries.js";
import {Refusal, type Step, type StepResult, type TransactionResult} from "../gen/mcomp_pb.js";
import {HOLD_MAX_MS} from "../txn/line_locks.js";
import {type Items, Plan, Share} from "../txn/plan.js";
import {type CommitOptions, Run} from "../txn/run.js";
import {parseStepResults} from "../wire/steps.js";
import type {PartLocation} from "./opener.js";
import {keyOf, type StepOp, type Structure} from "./structure.js";

/** A dictionary or queue change that was refused, which aborted the whole transaction. */
export interface RefusedStep {
    /** Zero-based index among the transaction's dictionary and queue changes. */
    readonly step: number;
    /** `present`: the key exists. `absent`: it does not. `version`: the entry has changed, or is missing. `jobLost`:
     *  the job is done, or another worker has taken it. `type`: the value is not a number of this type. `range`: the
     *  sum overflows 64 bits. */
    readonly reason: "present" | "absent" | "version" | "jobLost" | "type" | "range" | "other";
    /** Human-readable description of the refusal. */
    readonly text: string;
}

/** One step of a transaction. */
export interface StepItem {
    readonly structure: Structure;
    readonly step: StepOp;
    /** Describes the step's target, for error messages. */
    readonly text: string;
    /** The step has a version as its condition, so a key that is present or absent is reported as having another
     *  version. */
    readonly hasVersion?: boolean;
    /** Converts the step's result to the value that the caller gets. */
    readonly value: (result: StepResult) => unknown;
    /** Called after the transaction has committed. */
    readonly onDone?: () => void;
}

const REASONS: {readonly [refusal in Refusal]?: readonly [RefusedStep["reason"], string]} = {
    [Refusal.PRESENT]: ["present", "there is such a key"],
    [Refusal.ABSENT]: ["absent", "there is no such key"],
    [Refusal.VERSION]: ["version", "the entry has another version"],
    [Refusal.JOB_LOST]: ["jobLost", "it is done, or was given to another worker after its lease had ended"],
    [Refusal.TYPE]: ["type", "the value there is no number of this type: only integers up to 2^53 mix with reals"],
    [Refusal.RANGE]: ["range", "the sum does not fit into 64 bits, or is not finite"],
};

class StepPlanShare extends Share {
    readonly steps: number[] = [];
    override readonly touched: {address: bigint; length: number}[] = [];

    override get hasAnswer(): boolean {
        return this.steps.length > 0 || super.hasAnswer;
    }
}

class StepPlan extends Plan {
    override readonly request = "executeSteps";
    readonly results: StepResult[] = [];
    refused: {readonly step: number; readonly refusal: Refusal} | undefined;

    constructor(
        items: Items,
        context: Context,
        private readonly steps: readonly StepItem[],
        readonly locations: readonly PartLocation[],
    ) {
        super(items, context);
        for (let number = 0; number < locations.length; number++)
            (this.shareOn(locations[number]!.node, 0) as StepPlanShare).steps.push(number);
        if (this.shares.length === 1) return; // only transactions on several nodes take line locks
        for (const share of this.shares as StepPlanShare[]) {
            for (const number of share.steps) {
                // without a key, all changes to a queue or log contend for one line
                const key = keyOf(steps[number]!.step),
                    {part} = locations[number]!;
                share.touched.push({address: part.address + (key ? BigInt(crc32(key)) % part.length : 0n), length: 1});
            }
        }
    }

    protected override makeShare(node: number): Share {
        return new StepPlanShare(node);
    }

    override prepare(share: Share): "prepare" | "prepareSteps" {
        return (share as StepPlanShare).steps.length > 0 ? "prepareSteps" : "prepare";
    }

    override changes(outcome: Outcome): RangeOutcome[] {
        return [
            ...super.changes(outcome),
            ...(this.locations ?? []).map(({part: {address, length}}) => ({address, length, outcome})),
        ];
    }

    override message(share: Share): ReturnType<Plan["message"]> {
        const items = super.message(share);
        items.steps = (share as StepPlanShare).steps.map((number): Step => ({
            $typeName: "mcomp.v1.Step",
            part: this.locations[number]!.part,
            step: this.steps[number]!.step,
        }));
        return items;
    }

    override takeData(share: Share, result: TransactionResult): boolean {
        const numbers = (share as StepPlanShare).steps,
            length = share.answerBytes;
        const steps =
            result.steps.length > 0 ? result.steps : parseStepResults(result.answer.subarray(length), numbers.length);
        if (
            steps?.length !== numbers.length ||
            !super.takeData(
                share,
                result.answer.length === length ? result : {...result, answer: result.answer.subarray(0, length)},
            )
        )
            return false;
        numbers.forEach((number, i) => (this.results[number] = steps[i]!));
        return true;
    }

    override takeFailed(share: Share, result: TransactionResult): boolean {
        if (result.refusal === Refusal.UNSPECIFIED) return super.takeFailed(share, result);
        const step = (share as StepPlanShare).steps[result.refusedStep];
        this.refused = step === undefined ? undefined : {step, refusal: result.refusal};
        return step !== undefined;
    }
}

export interface StepCommitResult {
    readonly plan: Plan;
    readonly committed: boolean;
    readonly steps?: unknown[];
    readonly refused?: RefusedStep;
}

/** Runs `commit` in the window of transactions with steps. While one with bytes waits there, those without steps must
 *  pass it too, or they would overtake it. */
export async function commitInOrder<Result>(
    items: Items,
    steps: readonly StepItem[],
    context: Context,
    options: CommitOptions,
    defaultMs: number,
    commit: (options: CommitOptions) => Promise<Result>,
): Promise<Result> {
    const {windows} = context,
        hasBytes = items.compares.length + items.reads.length + items.writes.length + items.adds.length > 0;
    let window = windows.get("steps", undefined, HOLD_MAX_MS);
    // a slot may be free while admitted calls have yet to resume
    if ((hasBytes && windows.queuedCommits > 0) || !window.tryEnter()) {
        options = withDeadline(options, defaultMs);
        if (hasBytes) windows.queuedCommits++;
        try {
            window = await new Admission(context, options, defaultMs, window, () =>
                narrowWindow(items, steps, context),
            ).run();
        } finally {
            if (hasBytes) windows.queuedCommits--;
        }
        for (const {structure} of steps) structure.refreshLayout();
    }
    return await window.leaveAfterward(commit(options));
}

/** Returns the key of the window to which a transaction moves if that of all transactions with steps stalls. */
function narrowWindow(items: Items, steps: readonly StepItem[], context: Context): string {
    const nodes = new Set(
        steps.map(({structure, step}) => structure.cachedLocation(keyOf(step))?.node ?? structure.region),
    );
    for (const {address} of [...items.compares, ...items.reads, ...items.writes, ...items.adds])
        nodes.add(nodeOf(context, address));
    return `steps ${[...nodes].sort().join()}`;
}

/** Commits a transaction that has steps. Opens or creates their regions first, and grows full ones if possible. */
export async function commitWithSteps(
    items: Items,
    steps: readonly StepItem[],
    context: Context,
    options: CommitOptions,
    defaultMs: number,
): Promise<StepCommitResult> {
    // Most transactions need one request, so the options get their deadline only when there are more.
    const startedAt = now(),
        timed = () => callOptions((options = withDeadline(options, defaultMs, startedAt)));
    let retries: Retries | undefined;
    if (options.waitMs)
        throw new McompError({
            status: "INVALID_ARGUMENT",
            text: "a transaction that changes dictionaries or queues cannot wait: leave out waitMs, or those",
        });
    for (;;) {
        const locations: PartLocation[] = [];
        for (const {structure, step} of steps)
            locations.push(structure.cachedLocation(keyOf(step)) ?? (await structure.locate(keyOf(step), timed())));
        for (const {structure} of steps) structure.shareNodesWith(context);
        const plan = new StepPlan(items, context, steps, locations);
        try {
            if (await new Run(context, plan, options, defaultMs).run()) {
                for (const {onDone} of steps) onDone?.();
                return {plan, committed: true, steps: steps.map(({value}, i) => value(plan.results[i]!))};
            }
        } catch (error) {
            if (!hasStatus(error, "NOT_FOUND")) {
                steps.forEach(({structure}) => structure.unshareLayout());
                throw withUpgradeAdvice(error);
            }
            // a part has moved, been split or been replaced since it was opened
            steps.forEach(({structure}, i) => structure.invalidate(locations[i]!));
            await (retries ??= new Retries(context, timed(), defaultMs)).pause(error);
            continue;
        } finally {
            for (const {structure, step} of steps) {
                structure.nearCache(context)?.invalidate(keyOf(step));
                if (structure.access.context !== context) structure.nearCache()?.invalidate(keyOf(step));
            }
        }
        const {refused} = plan;
        if (!refused) return {plan, committed: false};
        const {structure, text, hasVersion} = steps[refused.step]!,
            location = locations[refused.step]!;
        if (refused.refusal !== Refusal.FULL) {
            const [reason, explanation] = REASONS[hasVersion ? Refusal.VERSION : refused.refusal] ?? [
                "other",
                `the node refused it (${Refusal[refused.refusal]})`,
            ];
            return {
                plan,
                committed: false,
                refused: {
                    step: refused.step,
                    reason,
                    text: `step ${refused.step}, ${text}: ${explanation}; nothing was changed`,
                },
            };
        }
        await structure.grow(location, timed());
        structure.invalidate(location);
        await (retries ??= new Retries(context, timed(), defaultMs)).pause(`${structure.name} is full`);
    }
}
