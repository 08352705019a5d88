// SPDX-License-Identifier: Apache-2.0
// Waits for a slot in a window, for a call that holds it during several requests.
import type {Context} from "../base/context.js";
import type {Why} from "../base/errors.js";
import {Call, type CallOptions} from "./call.js";
import type {Split, Window} from "./window.js";

/** Its result is the window that the caller must leave. Errors: CANCELLED; those of an outage at the deadline. */
export class Admission extends Call<Window> {
    constructor(
        context: Context,
        options: CallOptions,
        defaultMs: number,
        private readonly target: Window,
        private readonly split?: Split,
    ) {
        super(context, options, defaultMs);
    }

    protected override start(): void {
        this.enter(this.target, this.split);
    }

    protected begin(): void {
        const window = this.window!;
        this.window = undefined;
        this.succeed(window);
    }

    protected onTime(): void {} // it completes as soon as it starts

    cancel(why: Why): void {
        this.fail(why);
    }
}
