// SPDX-License-Identifier: Apache-2.0
// The conformance vectors that are plays: calls to scripted nodes, which test/compat/vectors/player.py plays.
import {toJson} from "@bufbuild/protobuf";
import assert from "node:assert/strict";
import {after, before, describe, test} from "node:test";
import {StatusResultSchema} from "../src/gen/mcomp_pb.js";
import {Grid, McompError} from "../src/index.js";
import {PATIENCE, Program, unhex, vectors} from "./lib.js";
import {Late, repeatIfStalled} from "./stalls.js";

const HAVE = ["adds_once", "retry_reads", "retry_busy", "reports_broken", "keeps_connection", "multi", "status", "multi_splits", "pipelining", "timeouts",
    "transactions", "takes_farewell", "retry_writes"];

interface RangeJson { address: string; length: string; data: string; expected: string; delta: string }
interface Call extends RangeJson {
    op: string; desired: string; node: number; attempts?: number; timeout_ms?: number;
    reads?: RangeJson[]; writes?: RangeJson[]; compares?: RangeJson[]; adds?: RangeJson[];
    outcome: {ok?: Record<string, unknown>; error?: string | string[]; outcome?: string; contains?: string[]}; together?: Call[];
}
interface Play { name: string; needs?: string[]; calls: Call[] }
type Result = Record<string, unknown>;

async function transact(grid: Grid, {compares = [], reads = [], writes = [], adds = [], attempts}: Call, options: {timeoutMs: number}): Promise<Result> {
    const transaction = grid.transaction();
    compares.forEach(({address, expected}) => transaction.compare(BigInt(address), unhex(expected)));
    reads.forEach(({address, length}) => transaction.read(BigInt(address), BigInt(length)));
    writes.forEach(({address, data}) => transaction.write(BigInt(address), unhex(data)));
    adds.forEach(({address, delta}) => transaction.add(BigInt(address), BigInt(delta)));
    const result = await transaction.commit({...options, attempts});
    if (result.committed)
        return {committed: true, reads: result.reads.map((one) => one.toString("hex")), adds: result.befores.map(String)};
    const failed = result.compares.map(({result, found}, index) => ({result, index, ...(found && {found: found.toString("hex")})}));
    return {committed: false, failed: failed.filter((one) => one.result === "differed").map(({result: _result, ...one}) => one)};
}

async function make(grid: Grid, call: Call, options: {timeoutMs: number}): Promise<Result> {
    const address = BigInt(call.address ?? 0);
    switch (call.op) {
        case "read":
            return {data: (await grid.read(address, BigInt(call.length), options)).toString("hex")};
        case "write":
            await grid.write(address, unhex(call.data), options);
            return {};
        case "fetch_add":
            return {before: `${await grid.fetchAdd(address, BigInt(call.delta), options)}`};
        case "compare_and_swap": {
            const {swapped, found} = await grid.compareAndSwap(address, BigInt(call.expected), BigInt(call.desired), options);
            return {swapped, found: `${found}`};
        }
        case "multi": {
            const ranges = [...(call.reads ?? []).map((one) => ({address: BigInt(one.address), length: BigInt(one.length)})),
                ...(call.writes ?? []).map((one) => ({address: BigInt(one.address), data: unhex(one.data)}))];
            return {data: (await grid.multi(ranges, options)).map((one) => one.toString("hex"))};
        }
        case "status": {
            const {roundTripMs: _time, ...fields} = await grid.nodeStatus(call.node, options);
            return toJson(StatusResultSchema, {$typeName: "mcomp.v1.StatusResult", ...fields}) as Result;
        }
        case "transact":
            return transact(grid, call, options);
        default:
            throw new TypeError(`the vectors have a call ${call.op} that this test does not know`);
    }
}

/** The values of `ok`, with bytes written out. */
function plain(value: unknown): unknown {
    if (typeof value === "string" && /[*+]/.test(value))
        return unhex(value).toString("hex");
    if (Array.isArray(value))
        return value.map(plain);
    return value && typeof value === "object" ? Object.fromEntries(Object.entries(value).map(([key, one]) => [key, plain(one)])) : value;
}

async function check(grid: Grid, call: Call, scale: number): Promise<void> {
    const made = make(grid, call, {timeoutMs: call.timeout_ms === undefined ? PATIENCE : call.timeout_ms * scale});
    const {ok, error: status, outcome, contains = []} = call.outcome;
    if (ok) {
        const result = await made;
        assert.deepEqual(Object.fromEntries(Object.entries(result).filter(([key]) => call.op !== "status" || key in ok)), plain(ok));
        return;
    }
    await assert.rejects(made, (error: unknown) => {
        assert.ok(error instanceof McompError, String(error));
        const found = error.isOutcomeUnknown ? "unknown" : "not_done";
        const isTimeout = call.timeout_ms !== undefined && ["DEADLINE_EXCEEDED", "UNAVAILABLE", "ABORTED"].includes(error.status);
        if (![status].flat().includes(error.status) || found !== (outcome ?? found))
            throw new (isTimeout ? Late : Error)(`${error.status} (${found}), expected ${JSON.stringify(call.outcome)}: ${error.message}`);
        for (const word of contains)
            assert.ok(error.message.toLowerCase().includes(word.toLowerCase()), `"${error.message}" has no "${word}"`);
        return true;
    });
}

async function play(player: Program, name: string, scale: number): Promise<void> {
    player.say(name);
    const told = await player.hear() as {config: string; environment?: Record<string, string>; case: Play};
    Object.assign(process.env, told.environment);
    const grid = await Grid.open({config: told.config, connectTimeoutMs: PATIENCE, retryWrites: told.case.needs?.includes("retry_writes")});
    const failures: unknown[] = [];
    try {
        for (const call of told.case.calls)
            await Promise.all((call.together ?? [call]).map((one) => check(grid, one, scale)));
    } catch (error) {
        failures.push(error);
    }
    await grid.close();
    player.say("over");
    const {problems, unfinished} = await player.hear() as {problems: string[]; unfinished?: true};
    if (unfinished && failures.every((error) => error instanceof Late))
        throw new Late([...failures, ...problems].map(String).join("; "));
    assert.deepEqual([...failures, ...problems], []);
}

const WITHOUT_WAITING = HAVE.filter((need) => need !== "timeouts");

for (const [file, have, ...options] of [["exchanges.json", HAVE], ["transactions.json", HAVE], ["exchanges.json", WITHOUT_WAITING, "--tls"],
    ["transactions.json", WITHOUT_WAITING, "--tls"]] as [string, string[], ...string[]][]) {
    describe([file, ...options].join(" "), () => {
        let player: Program;
        before(() => { player = new Program("test/compat/vectors/player.py", `test/compat/vectors/${file}`, "-", ...options); });
        after(() => player.end());
        for (const {name, needs = []} of vectors<Play>(file).filter((one) => (one.needs ?? []).every((need) => have.includes(need)))) {
            const marginMs = needs.includes("timeouts") ? 300 : 0;
            test(name, () => repeatIfStalled(`${file} ${name}`, marginMs, (scale) => play(player, name, scale)));
        }
    });
}
