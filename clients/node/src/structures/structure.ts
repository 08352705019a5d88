// SPDX-License-Identifier: Apache-2.0
// What is asked of a dictionary, a queue or a log, and how it is changed.
import {fromBinary} from "@bufbuild/protobuf";
import {fail, hasStatus, type Outcome, type RangeOutcome} from "../base/errors.js";
import {operationName} from "../base/hooks.js";
import type {CallOptions} from "../conn/call.js";
import {type Items, type Part, Refusal, type Step, type StepResult, StepResultSchema, type TransactionResult} from "../gen/mcomp_pb.js";
import {Share, Work} from "../txn/plan.js";
import {Run} from "../txn/run.js";
import type {Op} from "../wire/frame.js";
import type {TxnName} from "../wire/packer.js";
import {Home, type Kind, type Spot} from "./backing_regions.js";

export type StepOf = Step["step"];

/** Options of a step. */
export interface StepOptions extends CallOptions {
    /** Milliseconds that the node may wait until it can be done. */
    readonly waitMs?: number;
    /** Gets the result if it was done after the call had ended with an error. */
    readonly late?: (result: StepResult) => void;
    /** Called whenever it is sent, with the place and the name of its transaction. */
    readonly onSend?: (spot: Spot, name: TxnName) => void;
    /** It belongs to the end of the grid. */
    readonly isLast?: boolean;
}

/** A node has not done a step. */
export class Refused extends Error {
    constructor(readonly refusal: Refusal) {
        super(Refusal[refusal]);
    }
}

class StepShare extends Share {
    override get hasAnswer(): boolean {
        return true;
    }
}

/** A transaction that consists of one step. */
class StepWork extends Work {
    override readonly request = "executeSteps";
    override readonly onLate: (() => void) | undefined;
    override readonly onSend: ((name: TxnName) => void) | undefined;
    override readonly shares: readonly Share[];
    result: StepResult | undefined;
    refusal = Refusal.UNSPECIFIED;
    private readonly part: Part;

    constructor(spot: Spot, private readonly step: StepOf, {late, onSend}: StepOptions) {
        super();
        this.part = spot.part;
        this.shares = [new StepShare(spot.node)];
        this.onSend = onSend && ((name) => onSend(spot, name));
        this.onLate = late && (() => late(this.result!));
    }

    override changes(outcome: Outcome): RangeOutcome[] {
        return [{address: this.part.address, length: this.part.length, outcome}];
    }

    override message(): ReturnType<Work["message"]> {
        const {part, step} = this; // as create() makes it, which takes longer than all else here
        return {$typeName: "mcomp.v1.Items", compares: [], reads: [], writes: [], adds: [], steps: [{$typeName: "mcomp.v1.Step", part, step}]} satisfies Items;
    }

    override takeData(_share: Share, {steps, answer}: TransactionResult): boolean {
        this.result = steps[0] ?? resolved(answer);
        return this.result !== undefined;
    }

    override takeFailed(_share: Share, {refusal}: TransactionResult): boolean {
        this.refusal = refusal;
        return refusal !== Refusal.UNSPECIFIED;
    }
}

/** The result in the answer to a Resolve, behind its length. */
function resolved(answer: Uint8Array): StepResult | undefined {
    let length = 0, at = 0;
    for (let shift = 0; at < answer.length && shift < 28; shift += 7) {
        const byte = answer[at++]!;
        length |= (byte & 127) << shift;
        if (byte < 128)
            return length <= answer.length - at ? fromBinary(StepResultSchema, answer.subarray(at, at + length)) : undefined;
    }
    return undefined;
}

/** The key that a step is about, if it is one of a dictionary. */
export function keyOf({value}: StepOf): Uint8Array | 0 {
    return (value as {key?: Uint8Array} | undefined)?.key ?? 0;
}

export abstract class Structure extends Home {
    /** Something has failed there. Errors: the same, unless the structure may be elsewhere by now. */
    private forgetIfMoved(spot: Spot, error: unknown): void {
        if (!hasStatus(error, "NOT_FOUND"))
            throw error;
        this.forget(spot);
    }

    /** Ask something about a part. undefined: there is no part of this number. */
    async lookAt<Result extends object>(which: Uint8Array | number, op: (part: Part) => Op, kind: Kind, options: CallOptions): Promise<Result | undefined> {
        for (;;) {
            const spot = this.known(which) ?? await this.locate(which, options);
            if (!spot)
                return undefined;
            try {
                return await this.access.ask(spot.node, op(spot.part), kind, options) as Result;
            } catch (error) {
                this.forgetIfMoved(spot, error);
            }
        }
    }

    /** The same of a key; without one it has a single part. */
    look<Result extends object>(op: (part: Part) => Op, kind: Kind, options: CallOptions, key: Uint8Array | 0 = 0): Promise<Result> {
        return this.lookAt<Result>(key, op, kind, options) as Promise<Result>;
    }

    /** Change something. A full structure grows, if it can. Errors: Refused. */
    async step(step: StepOf, options: StepOptions): Promise<StepResult> {
        if (!options.isLast)
            this.access.checkOpen();
        const content = step.case === "dictPut" || step.case === "jobPut" ? step.value.value?.value.value : undefined;
        const most = this.access.context.config.maxMessage;
        if (content instanceof Uint8Array && content.length > most)
            throw fail("INVALID_ARGUMENT", `a value of ${content.length} bytes: server.max_message = ${most} is too small. Use 2MiB or more`);
        const {context, defaultMs} = this.access, operation = operationName(step.case!), key = keyOf(step);
        for (;;) {
            const spot = this.known(key) ?? await this.locate(key, options), work = new StepWork(spot, step, options);
            try {
                if (await new Run(context, work, options, defaultMs, false, operation).run())
                    return work.result!;
            } catch (error) {
                this.forgetIfMoved(spot, error);
                continue;
            }
            if (work.refusal !== Refusal.FULL)
                throw new Refused(work.refusal);
            await this.grow(spot, options);
            this.forget(spot);
        }
    }
}
