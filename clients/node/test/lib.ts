// SPDX-License-Identifier: Apache-2.0
// What the tests share: where things are, the conformance vectors, other processes, and grids of real ones.
import assert from "node:assert/strict";
import {type ChildProcess, spawn} from "node:child_process";
import {readFileSync} from "node:fs";
import {join, resolve} from "node:path";
import {createInterface} from "node:readline";
import {after, before} from "node:test";
import {setTimeout as sleep} from "node:timers/promises";
import {Grid, type GridOptions, McompError, type NewRegion, type Region} from "../src/index.js";

/** Root of the source tree. */
export const SOURCE = process.env["MCOMP_SOURCE"] ?? resolve(__dirname, "..", "..", "..", "..");
/** Milliseconds: how long a test waits for what must come, however slow the machine. */
export const PATIENCE = 300000;
const PYTHON = process.env["MCOMP_PYTHON"] ?? "python3";

/** What a round says that ended because the machine is slow: test/lib/snapshots.py has the list. */
const [, PARTS] = /LATE = re\.compile\(([^]*?)\)\n/.exec(readFileSync(join(SOURCE, "test", "lib", "snapshots.py"), "utf8"))!;
export const LATE = new RegExp([...PARTS!.matchAll(/r"([^"]*)"/g)].map(([, part]) => part).join(""));

export function vectors<Case>(name: string): Case[] {
    return (JSON.parse(readFileSync(join(SOURCE, "test", "compat", "vectors", name), "utf8")) as {cases: Case[]}).cases;
}

/** Bytes as the vectors write them: "00*4096+ff". */
export function unhex(text: string): Buffer {
    return Buffer.concat(text.split("+").map((part) => {
        const [digits, times = 1] = part.split("*"), bytes = Buffer.from(digits!, "hex");
        return Buffer.alloc(bytes.length * Number(times), bytes);
    }));
}

/** The error that a call must fail with. */
export async function failure(call: Promise<unknown>): Promise<McompError> {
    const error = await call.then(() => assert.fail("it succeeded"), (error: unknown) => error);
    assert.ok(error instanceof McompError, String(error));
    return error;
}

/** Ask again and again until something holds, which it must. */
export async function until(holds: () => boolean | Promise<boolean>): Promise<void> {
    for (const end = performance.now() + PATIENCE; !await holds(); await sleep(1))
        assert.ok(performance.now() < end, `it never came true: ${String(holds)}`);
}

/** Creates a region, also with a name that is reserved for structures. */
export function createAnyRegion(grid: Grid, name: string, spec: NewRegion): Promise<Region> {
    return grid.names({}).create(name, spec);
}

/** Keeps the client from opening a second connection to node 0, and from replacing the first, as it does if the node stalls for two seconds. */
export function disableProbe(grid: Grid): void {
    const conn = grid["context"].conn(0);
    conn["scout"]?.stop();
    Object.assign(conn, {scout: undefined});
}

/** A Python program of the source tree that is told lines, and answers with lines of JSON. */
export class Program {
    private readonly child: ChildProcess;
    private readonly lines: AsyncIterator<string>;
    private readonly exit: Promise<number | null>;
    private errors = "";

    constructor(path: string, ...args: string[]) {
        this.child = spawn(PYTHON, [path, ...args], {cwd: SOURCE, stdio: "pipe"});
        this.child.stderr!.setEncoding("utf8").on("data", (text: string) => (this.errors += text));
        this.lines = createInterface({input: this.child.stdout!})[Symbol.asyncIterator]();
        this.exit = new Promise((done) => this.child.once("close", done));
    }

    /** The next line that it says. */
    async hear(): Promise<unknown> {
        const {value, done} = await this.lines.next();
        if (done)
            throw new Error(`${this.child.spawnargs.join(" ")} ended with ${await this.exit}: ${this.errors}`);
        return JSON.parse(value);
    }

    say(line: string): void {
        this.child.stdin!.write(`${line}\n`);
    }

    /** End its input, and wait for its end, which must be a good one. */
    async end(): Promise<void> {
        this.child.stdin!.end();
        const code = await this.exit;
        if (code !== 0)
            throw new Error(`${this.child.spawnargs.join(" ")} ended with ${code}: ${this.errors}`);
    }
}

/** A grid of real processes: test/clients/grid_host.py. */
export class TestGrid {
    private constructor(private readonly program: Program, readonly config: string, readonly directory: string) {}

    /** Start a grid, use it, and end it. options: those of class Grid in test/lib/grid.py. */
    static async with(options: object, use: (servers: TestGrid) => Promise<void>): Promise<void> {
        const program = new Program("test/clients/grid_host.py", JSON.stringify(options)),
            {config, directory, environment} = await program.hear() as TestGrid & {environment: Record<string, string>};
        Object.assign(process.env, environment);
        try {
            await use(new TestGrid(program, config, directory));
        } finally {
            await program.end();
        }
    }

    /** The same with a client, which is closed in the end. */
    static withClient(options: object, use: (grid: Grid, servers: TestGrid) => Promise<void>): Promise<void> {
        return TestGrid.with(options, async (servers) => {
            const grid = await servers.open();
            try {
                await use(grid, servers);
            } finally {
                await grid.close();
            }
        });
    }

    /** One grid for many tests of a file or `describe`. Each finds its memory zero, and has a client of its own. */
    static shared(options: object): (use: (grid: Grid, servers: TestGrid) => Promise<void>) => () => Promise<void> {
        let servers: TestGrid, over: Promise<void>, end: (() => void) | undefined;
        before(() => new Promise<void>((resolve, reject) => {
            over = TestGrid.with(options, (started) => new Promise((onEnd) => {
                servers = started;
                end = onEnd;
                resolve();
            }));
            over.catch(reject);
        }));
        after(() => {
            end?.();
            return over;
        });
        return (use) => async () => {
            const grid = await servers.open();
            try {
                await servers.overwrite(0, Buffer.alloc(Number(grid.size)));
                await use(grid, servers);
            } finally {
                await grid.close();
            }
        };
    }

    open(options: GridOptions = {}): Promise<Grid> {
        return Grid.open({config: this.config, timeoutMs: PATIENCE, connectTimeoutMs: PATIENCE, ...options});
    }

    /** Writes bytes, also over structures and the region directory. */
    async overwrite(address: number | bigint, data: Uint8Array): Promise<void> {
        const grid = await this.open({protectStructures: false});
        await grid.write(address, data).finally(() => grid.close());
    }

    /** Gives later clients and child processes the certificate of one of the grid's `users`. */
    async actAs(user: string): Promise<void> {
        Object.assign(process.env, await this.do("credentials", user));
    }

    async openAs(user: string): Promise<Grid> {
        await this.actAs(user);
        return this.open();
    }

    /** A command of grid_host.py. */
    async do(...command: [string, ...(string | number)[]]): Promise<string> {
        this.program.say(JSON.stringify(command));
        const {ok, error} = await this.program.hear() as {ok: string; error?: string};
        if (error)
            throw new Error(error);
        return ok;
    }
}
