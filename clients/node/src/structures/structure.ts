// SPDX-License-Identifier: Apache-2.0
// Base class of dictionaries, queues and logs: sends queries and single-step transactions.
import {now} from "../base/context.js";
import {fail, hasStatus, type Outcome, type RangeOutcome, withUpgradeAdvice} from "../base/errors.js";
import {operationName} from "../base/hooks.js";
import type {NearCache} from "../base/near_cache.js";
import {Admission} from "../conn/admission.js";
import {type CallOptions, DEADLINE} from "../conn/call.js";
import {callOptions, Retries, withDeadline, withExplicitDeadline} from "../conn/retries.js";
import type {Window} from "../conn/window.js";
import {
    type Items,
    type OpenPartResult,
    type Part,
    Refusal,
    type Step,
    type StepResult,
    type TransactionResult,
} from "../gen/mcomp_pb.js";
import {Share, Work} from "../txn/plan.js";
import {Run} from "../txn/run.js";
import {longestValue} from "../wire/batches.js";
import type {Op, ResultKind} from "../wire/frame.js";
import type {TxnId} from "../wire/packer.js";
import {parseStepResults} from "../wire/steps.js";
import {contentOf} from "../wire/text.js";
import {BackingRegions} from "./backing_regions.js";
import {CallOrder, type Ticket} from "./call_order.js";
import {ignoreMissing} from "./long_poll.js";
import type {PartLocation} from "./opener.js";
import {collectGroup, GroupCall, storedEntry} from "./step_group.js";

export type StepOp = Step["step"];

const NO_RESULTS: readonly StepResult[] = [];

/** Returns false for a worker's steps, which must not wait for other calls, nor make them wait. */
function needsOrder({case: kind}: StepOp): boolean {
    return kind !== "jobTake" && kind !== "jobDone" && kind !== "jobKeep" && kind !== "jobRetry";
}

/** Options of a step. */
export interface StepOptions extends CallOptions {
    /** Milliseconds that the node may wait for the step to become possible. */
    readonly waitMs?: number;
    /** Called with the result if the step succeeds after the call has already failed. */
    readonly onLateResult?: (result: StepResult) => void;
    /** Called each time the step is sent, with its location and transaction id. */
    readonly onSend?: (location: PartLocation, txnId: TxnId) => void;
    /** Selects the part of a dictionary for a step that has no key. Default 0. */
    readonly hash?: number;
    /** Allows the step while the grid is closing. */
    readonly allowWhileClosing?: boolean;
}

/** Thrown when a node refuses a step. */
export class StepRefusedError extends Error {
    constructor(readonly refusal: Refusal) {
        super(Refusal[refusal]);
    }
}

class StepShare extends Share {
    override get hasAnswer(): boolean {
        return true;
    }
}

/** A transaction that consists of steps on one part. */
export class StepWork extends Work {
    override readonly request = "executeSteps";
    override readonly onLate: (() => void) | undefined;
    override readonly onSend: ((txnId: TxnId) => void) | undefined;
    override readonly shares: readonly Share[];
    results: readonly StepResult[] = NO_RESULTS;
    refusal = Refusal.UNSPECIFIED;
    private readonly part: Part;

    constructor(
        location: PartLocation,
        private readonly steps: readonly StepOp[],
        {onLateResult, onSend}: StepOptions,
    ) {
        super();
        this.part = location.part;
        this.shares = [new StepShare(location.node)];
        this.onSend = onSend && ((txnId) => onSend(location, txnId));
        this.onLate = onLateResult && (() => onLateResult(this.results[0]!));
    }

    override changes(outcome: Outcome): RangeOutcome[] {
        return [{address: this.part.address, length: this.part.length, outcome}];
    }

    override message(): ReturnType<Work["message"]> {
        const {part, steps} = this; // build a literal, because create() would dominate the cost of this call
        return {
            $typeName: "mcomp.v1.Items",
            compares: [],
            reads: [],
            writes: [],
            adds: [],
            steps: steps.map((step): Step => ({$typeName: "mcomp.v1.Step", part, step})),
        } satisfies Items;
    }

    override takeData(_share: Share, {steps, answer}: TransactionResult): boolean {
        this.results = steps.length > 0 ? steps : (parseStepResults(answer, this.steps.length) ?? NO_RESULTS);
        return this.results.length === this.steps.length;
    }

    override takeFailed(_share: Share, {refusal}: TransactionResult): boolean {
        this.refusal = refusal;
        return refusal !== Refusal.UNSPECIFIED;
    }
}

/** Returns the key of a dictionary step, or 0 for other steps. */
export function keyOf(step: StepOp): Uint8Array | 0 {
    return step.case === "jobPutUnique" ? 0 : ((step.value as {key?: Uint8Array} | undefined)?.key ?? 0);
}

/** Refuses `drop(key)` and the like, which would remove far more than the caller meant. */
export function checkNoKey(call: string, options: unknown): void {
    if (typeof options !== "object" || (options !== null && Symbol.iterator in options))
        throw new TypeError(`${call}() removes everything, and takes only options: omit the argument`);
}

/** Like Promise.all(), but waits for all promises even if one is rejected, so that no request is in flight when the
 *  caller gets the error. */
export async function awaitAll<Result>(promises: readonly Promise<Result>[]): Promise<Result[]> {
    await Promise.allSettled(promises);
    return Promise.all(promises);
}

export abstract class Structure extends BackingRegions {
    readonly order = new CallOrder(this.access, this.name);
    private lastWindow: Window | undefined = undefined;

    /** Returns the near cache that a Grid has for this dictionary, if any. */
    nearCache(context = this.access.context): NearCache | undefined {
        return context.nearCaches?.get(this.spec.region);
    }

    /** Returns the window for whole calls on this structure. The caller must enter it before anything else runs. */
    get window(): Window {
        if (!this.lastWindow || this.lastWindow.isRetired)
            this.lastWindow = this.access.context.windows.get(this.region);
        return this.lastWindow;
    }

    /** Waits for a slot in the full window, and returns the window to leave. */
    async awaitPlace(
        window: Window,
        keyOrHash: Uint8Array | number | undefined,
        options: CallOptions,
    ): Promise<Window> {
        const {context, defaultMs} = this.access;
        const entered = await new Admission(context, options, defaultMs, window, () => {
            if (keyOrHash === undefined) return `batches ${this.region}`;
            this.refreshLayout();
            const location = this.cachedLocation(keyOrHash);
            return location && `${location.node} ${this.region}`;
        }).run();
        this.refreshLayout();
        return entered;
    }

    /** Drops the cached location after NOT_FOUND, because the structure may have moved. Rethrows any other error. */
    invalidateIfMoved(location: PartLocation, error: unknown): void {
        if (!hasStatus(error, "NOT_FOUND")) {
            this.unshareLayout();
            throw withUpgradeAdvice(error);
        }
        this.invalidate(location);
    }

    /** Sends a read-only request to the part with this key or hash. `op` is called for each attempt.
     *  Returns undefined if the structure does not exist, and there is no space to create it. */
    async query<Result extends object>(
        op: (location: PartLocation) => Op,
        kind: ResultKind,
        options: CallOptions,
        keyOrHash: Uint8Array | number = 0,
        isOrdered = true,
    ): Promise<Result | undefined> {
        const {context, defaultMs} = this.access,
            startedAt = now();
        let window: Window | undefined;
        const isLookup = kind === "dictGet" || kind === "dictPeek" || kind === "jobGet";
        const ticket = isLookup && isOrdered ? this.order.enter(keyOrHash as Uint8Array | 0, true) : undefined;
        try {
            if (ticket?.pendingClaims) {
                if (kind === "dictGet") ticket.getKey = keyOrHash as Uint8Array;
                await this.order.wait(ticket, options);
                const put = ticket.group && (await new GroupCall(context, options, ticket, kind).run());
                if (put) return {entry: storedEntry(ticket, put)} as Result;
                options = withDeadline(options, defaultMs, ticket.wait!.getStartTime());
                if (ticket.pendingClaims > 0) await this.order.wait(ticket, options); // its group has failed
            }
            if (ticket) {
                const own = this.window;
                window = own.tryEnter()
                    ? own
                    : await this.awaitPlace(own, keyOrHash, (options = withDeadline(options, defaultMs, startedAt)));
            }
            for (let retries: Retries | undefined; ;) {
                let location = this.cachedLocation(keyOrHash);
                if (!location) {
                    options = withDeadline(options, defaultMs, startedAt);
                    location = await this.locate(keyOrHash, options, true).catch(ignoreMissing);
                    if (!location) return undefined;
                }
                try {
                    const result = (await this.access.request(location.node, op(location), kind, options)) as Result;
                    if (ticket) ticket.succeeded = true;
                    return result;
                } catch (error) {
                    this.invalidateIfMoved(location, error);
                    options = withDeadline(options, defaultMs, startedAt);
                    await (retries ??= new Retries(context, options, defaultMs)).pause(error);
                }
            }
        } catch (error) {
            window?.leaveAfter(error);
            window = undefined;
            throw error;
        } finally {
            window?.leave();
            if (ticket) this.order.leave(ticket);
        }
    }

    /** Deletes the structure, if it exists, after the earlier calls on it. */
    async drop(options: CallOptions, action = (timed: CallOptions) => this.dropRegions(timed)): Promise<void> {
        checkNoKey("drop", options);
        this.unshareLayout();
        const timed = withExplicitDeadline(options);
        try {
            await this.order.run("all", false, timed, async () => {
                this.checkSpelling();
                await action(timed);
            });
        } catch (error) {
            if (!hasStatus(error, "NOT_FOUND")) throw error;
        }
    }

    protected dropRegions(options: CallOptions): Promise<void> {
        return this.access.regions(options).drop(this.region);
    }

    /** Counts the contents of a queue or log, after the earlier calls on it. Returns undefined as query() does. */
    protected async inspect(options: CallOptions): Promise<OpenPartResult | undefined> {
        options = withExplicitDeadline(options);
        await this.order.awaitChanges(options);
        return (await this.openAll(options, true).catch(ignoreMissing))?.[0];
    }

    /** Throws INVALID_ARGUMENT if the nodes would refuse a value of this length. */
    checkValueLength(length: number): void {
        const limit = longestValue(this.access.context.config.maxMessage);
        if (length > limit)
            throw fail(
                "INVALID_ARGUMENT",
                `a value of ${length} bytes: server.max_message allows ${limit}. Raise it, or store the value in parts`,
            );
    }

    /** Like step(), but returns undefined if the node refuses the step. */
    async tryStep(step: StepOp, options: StepOptions): Promise<StepResult | undefined> {
        try {
            return await this.step(step, options);
        } catch (error) {
            return error instanceof StepRefusedError ? undefined : ignoreMissing(error);
        }
    }

    /** Sends the ticket's step together with those that wait behind it, if there are any. */
    private startGroup(first: Ticket, step: StepOp, options: CallOptions): void {
        const {context, defaultMs} = this.access;
        const location = this.cachedLocation(keyOf(step));
        if (!location || context.conn(location.node).state !== "ready" || options.signal?.aborted) return;
        const members = collectGroup(first, context.config.maxMessage);
        if (members.length < 2) return;
        const steps: StepOp[] = [];
        for (const member of members) {
            if (member.step) steps.push(member.step);
            member.stepIndex = steps.length - 1;
        }
        const work = new StepWork(location, steps, {});
        const timed = withDeadline(callOptions(options), defaultMs, first.wait!.getStartTime());
        // each member has its own signal, and is traced by itself
        const run = new Run(context, work, {...timed, signal: undefined}, defaultMs, false, "");
        const group = {steps, location, results: run.run().then(() => work.results)};
        for (const member of members) {
            member.group = group;
            member.step = member.getKey = undefined;
            member.wait!.resume();
        }
    }

    /** Waits for the earlier calls on the step's key. Returns the step's result if a group has executed it. */
    private async awaitOrder(ticket: Ticket, step: StepOp, options: CallOptions): Promise<StepResult | undefined> {
        ticket.step = step;
        await this.order.wait(ticket, options);
        if (!ticket.group) this.startGroup(ticket, step, options);
        return ticket.group && (await new GroupCall(this.access.context, options, ticket, step.case!).run());
    }

    /** Executes one step as a transaction. Grows the structure if it is full. `isOrdered` must be false if the caller
     *  has locked the key in `order`. Errors: StepRefusedError; MissingError for a step that needs an existing job. */
    async step(step: StepOp, options: StepOptions, isOrdered = needsOrder(step)): Promise<StepResult> {
        if (!options.allowWhileClosing) this.access.checkOpen();
        if (
            step.case === "dictPut" ||
            step.case === "dictPutKeepExpiry" ||
            step.case === "jobPut" ||
            step.case === "jobPutUnique"
        )
            this.checkValueLength(contentOf(step.value.value?.value)?.length ?? 0);
        const {context, defaultMs} = this.access,
            operation = operationName(step.case!),
            key = options.hash ?? keyOf(step);
        const waitEnd = options.waitMs ? now() + options.waitMs : 0;
        // a limiter's requests need no order among themselves
        const isShared = step.case === "dictAllow" || step.case === "dictAllowStrict";
        const ticket = isOrdered ? this.order.enter(keyOf(step), isShared) : undefined;
        let window: Window | undefined;
        try {
            if (ticket?.pendingClaims) {
                const result = await this.awaitOrder(ticket, step, options);
                if (result) {
                    ticket.succeeded = true;
                    return result;
                }
                options = withDeadline(options, defaultMs, ticket.wait!.getStartTime());
                if (ticket.pendingClaims > 0) await this.order.wait(ticket, options); // its group has failed
                this.access.checkOpen();
            }
            if (ticket) {
                const own = this.window;
                window = own.tryEnter()
                    ? own
                    : await this.awaitPlace(own, key, (options = withDeadline(options, defaultMs)));
                this.access.checkOpen();
            }
            // Most calls need one request, so the options get their deadline only when there are more.
            for (let retries: Retries | undefined; ;) {
                let location = this.cachedLocation(key);
                if (!location) {
                    options = withDeadline(options, defaultMs);
                    location = await this.locate(key, options, !needsOrder(step) || step.case === "jobCancel");
                }
                // opening the queue, or following it when it moves, counts toward the wait
                if (waitEnd && DEADLINE in options) options = {...options, waitMs: Math.max(0, waitEnd - now())};
                const work = new StepWork(location, [step], options),
                    run = new Run(context, work, options, defaultMs, false, operation);
                run.isRelease = !needsOrder(step) && step.case !== "jobTake";
                try {
                    const isCommitted = await run.run();
                    if (ticket) ticket.succeeded = true;
                    if (isCommitted) return work.results[0]!;
                } catch (error) {
                    this.invalidateIfMoved(location, error);
                    options = withDeadline(options, defaultMs, run.getStartTime());
                    await (retries ??= new Retries(context, options, defaultMs)).pause(error);
                    continue;
                }
                if (work.refusal !== Refusal.FULL) throw new StepRefusedError(work.refusal);
                options = withDeadline(options, defaultMs, run.getStartTime());
                await this.grow(location, options);
                this.invalidate(location);
                await (retries ??= new Retries(context, options, defaultMs)).pause(`${this.name} is full`);
            }
        } catch (error) {
            window?.leaveAfter(error);
            window = undefined;
            throw error;
        } finally {
            window?.leave();
            this.nearCache()?.invalidate(keyOf(step));
            if (ticket) this.order.leave(ticket);
        }
    }
}
