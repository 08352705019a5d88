// SPDX-License-Identifier: Apache-2.0
// Tests replicated nodes, which have a primary and a backup process, with the cases in test/clients/pair_host.py.
import assert from "node:assert/strict";
import {after, before, describe, test} from "node:test";
import {Grid, McompError} from "../src/index.js";
import {PATIENCE, Program} from "./lib.js";
import {Late, repeatIfStalled} from "./stalls.js";

type Command = (string | number)[];
interface Step {
    open?: true;
    connect?: number;
    host?: Command;
    ok?: number;
    call?: "add" | "read" | "write";
    before?: string;
    meanwhile?: Command[];
    timeout_ms?: number;
    error?: string[];
    unknown?: boolean;
    contains?: string[];
    late?: string[];
}
interface HostSetup {
    config: string;
    addresses: string[];
    cases: {name: string; margin_ms: number; steps: Step[]}[];
}

const CALLS = {
    add: async (grid: Grid, timeoutMs: number) => `${await grid.fetchAdd(0, 1, {timeoutMs})}`,
    read: async (grid: Grid, timeoutMs: number) => {
        await grid.read(64, 1, {timeoutMs});
    },
    write: (grid: Grid, timeoutMs: number) => grid.write(64, Buffer.from("x"), {timeoutMs}),
};

describe("pairs", () => {
    let host: Program, setup: HostSetup;
    const runCommand = async (command: Command): Promise<unknown> => {
        host.say(JSON.stringify(command));
        const {ok, error} = (await host.hear()) as {ok: unknown; error?: string};
        assert.equal(error, undefined, JSON.stringify(command));
        return ok;
    };
    before(async () => {
        host = new Program("test/clients/pair_host.py");
        setup = (await host.hear()) as HostSetup;
    });
    after(() => host.end());

    async function call(
        grid: Grid,
        {call, before: value, meanwhile = [], error: statuses, unknown = false, contains = [], ...step}: Step,
    ): Promise<void> {
        const {timeout_ms: timeoutMs = PATIENCE} = step;
        const outcome = CALLS[call!](grid, timeoutMs).then(
            (found) => ({found, error: undefined}),
            (error: unknown) => ({found: undefined, error}),
        );
        for (const command of meanwhile) await runCommand(command);
        const {found, error} = await outcome;
        if (!statuses) {
            assert.ifError(error);
            assert.equal(found, value);
            return;
        }
        assert.ok(error === undefined || error instanceof McompError, String(error));
        if (error) assert.equal(error.isOutcomeUnknown, unknown, error.message);
        const {status, message} = error ?? {status: "OK", message: ""};
        if (!statuses.includes(status) || !contains.every((word) => message.includes(word)))
            throw new (step.late?.includes(status) ? Late : Error)(
                `${status}: ${message}; expected ${String([...statuses, ...contains])}`,
            );
    }

    async function runHostStep(step: Step): Promise<void> {
        const found = (await runCommand(step.host!)) as number;
        if (step.ok !== undefined && found !== step.ok)
            throw new (found > step.ok ? Late : Error)(`${JSON.stringify(step)}: found ${found}`);
    }

    async function runCase(steps: readonly Step[]): Promise<void> {
        let grid: Grid | undefined;
        await runCommand(["reset"]);
        try {
            for (const step of steps) {
                if (step.open) grid = await Grid.open({config: setup.config});
                else if (step.connect !== undefined)
                    grid = await Grid.connect(setup.addresses[step.connect]!, {timeoutMs: PATIENCE});
                else if (step.host) await runHostStep(step);
                else await call(grid!, step);
            }
        } finally {
            await grid?.close();
        }
    }

    test("cases", async (t) => {
        for (const {name, margin_ms: marginMs, steps} of setup.cases)
            await t.test(name, () => repeatIfStalled(`pairs ${name}`, marginMs, () => runCase(steps)));
    });
});
