// SPDX-License-Identifier: Apache-2.0
// Tests replicated nodes, which have a primary and a backup process, with the cases in test/clients/pair_host.py.
import assert from "node:assert/strict";
import {after, before, describe, test} from "node:test";
import {Grid, McompError} from "../src/index.js";
import {PATIENCE, Program} from "./lib.js";

type Command = (string | number)[];
interface Step {
    open?: true; connect?: number; host?: Command; ok?: unknown; call?: "add" | "read" | "write"; before?: string; meanwhile?: Command[];
    timeout_ms?: number; error?: string[]; unknown?: boolean; contains?: string[];
}
interface HostSetup { config: string; addresses: string[]; cases: {name: string; tries: number; steps: Step[]}[] }

const CALLS = {
    add: async (grid: Grid, timeoutMs: number) => `${await grid.fetchAdd(0, 1, {timeoutMs})}`,
    read: async (grid: Grid, timeoutMs: number) => { await grid.read(64, 1, {timeoutMs}); },
    write: (grid: Grid, timeoutMs: number) => grid.write(64, Buffer.from("x"), {timeoutMs}),
};

describe("pairs", () => {
    let host: Program, setup: HostSetup;
    const runCommand = async (command: Command): Promise<unknown> => {
        host.say(JSON.stringify(command));
        const {ok, error} = await host.hear() as {ok: unknown; error?: string};
        assert.equal(error, undefined, JSON.stringify(command));
        return ok;
    };
    before(async () => {
        host = new Program("test/clients/pair_host.py");
        setup = await host.hear() as HostSetup;
    });
    after(() => host.end());

    async function call(grid: Grid, {call, before: value, meanwhile = [], error: statuses, unknown = false, contains = [], ...step}: Step): Promise<void> {
        const {timeout_ms: timeoutMs = PATIENCE} = step;
        const outcome = CALLS[call!](grid, timeoutMs).then((found) => ({found, error: undefined}), (error: unknown) => ({found: undefined, error}));
        for (const command of meanwhile)
            await runCommand(command);
        const {found, error} = await outcome;
        if (!statuses) {
            assert.ifError(error);
            assert.equal(found, value);
            return;
        }
        assert.ok(error instanceof McompError, `${String(error)}`);
        assert.ok(statuses.includes(error.status), error.message);
        assert.equal(error.isOutcomeUnknown, unknown, error.message);
        for (const word of contains)
            assert.ok(error.message.includes(word), `"${error.message}" has no "${word}"`);
    }

    async function runCase(steps: readonly Step[]): Promise<void> {
        let grid: Grid | undefined;
        await runCommand(["reset"]);
        try {
            for (const step of steps) {
                if (step.open)
                    grid = await Grid.open({config: setup.config});
                else if (step.connect !== undefined)
                    grid = await Grid.connect(setup.addresses[step.connect]!, {timeoutMs: PATIENCE});
                else if (step.host)
                    assert.deepEqual(await runCommand(step.host).then((found) => ("ok" in step ? found : undefined)), step.ok, JSON.stringify(step));
                else
                    await call(grid!, step);
            }
        } finally {
            await grid?.close();
        }
    }

    test("cases", async (t) => {
        for (const {name, tries, steps} of setup.cases) {
            await t.test(name, async () => {
                for (let i = 1; ; i++) {
                    try {
                        return await runCase(steps);
                    } catch (error) {
                        if (i === tries)
                            throw error;
                    }
                }
            });
        }
    });
});
