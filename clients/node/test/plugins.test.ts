// SPDX-License-Identifier: Apache-2.0
// Tests the stores for Keyv and express-session as users install them, with the real frameworks, Keyv's test suite, and
// the programs of the manual.
import assert from "node:assert/strict";
import {spawn} from "node:child_process";
import {once} from "node:events";
import {readFileSync} from "node:fs";
import {type IncomingMessage, ServerResponse} from "node:http";
import {createRequire} from "node:module";
import {join} from "node:path";
import {createInterface} from "node:readline";
import {after, before, describe, test} from "node:test";
import {promisify} from "node:util";
import {type Dictionary, Grid} from "../src/index.js";
import type {McompStore} from "../src/plugins/express_session.js";
import {KeyvMcomp} from "../src/plugins/keyv.js";
import {PATIENCE, SOURCE, TestGrid, until} from "./lib.js";
import {examples, HERE, NPM, PACKED, Project} from "./project.js";
import {Late, repeatIfStalled} from "./stalls.js";

const MIB = 1 << 20,
    HOUR = 3600000;
const pinned = (version: string) => (process.env["MCOMP_TEST_NEWEST"] ? "latest" : version);
const FRAMEWORKS = [
    "keyv@5.6.0",
    "keyv4@npm:keyv@4.5.4",
    `keyv6@npm:keyv@${pinned("6.3.0")}`,
    `express@${pinned("5.3.0")}`,
    `express-session@${pinned("1.19.0")}`,
    "@types/express-session@1.19.0",
    "@types/node@26.6.13",
];
// The suite declares vitest and sqlite3 as dependencies, which it does not load. So it is unpacked next to those that
// it does load.
const SUITE = "@keyv/test-suite@2.1.2",
    SUITE_NEEDS = ["timekeeper@2.3.1", "json-bigint@1.0.0", "bignumber.js@9.3.1"];
const SUITE_TTL_MS = 1000; // some of its tests expect an entry with this time to live to be still there

interface Keyv {
    get(key: string | string[]): Promise<unknown>;
    set(key: string, value: unknown, ttl?: number): Promise<boolean>;
    setMany(entries: {key: string; value: unknown; ttl?: number}[]): Promise<boolean[]>;
    hasMany(keys: string[]): Promise<boolean[]>;
    clear(): Promise<void>;
    delete(keys: string[]): Promise<boolean | boolean[]>;
    iterator(): AsyncIterable<unknown>;
}

type Hook = () => Promise<void>;
type Body = (context: {expect: unknown}) => unknown;
type Suite = (runner: object, keyv: unknown, store: () => KeyvMcomp) => void;

const user = new Project(),
    load = createRequire(join(user.folder, "package.json"));
const loadKeyv = () => (load("keyv") as {Keyv: new (options: object) => Keyv}).Keyv;
const newKeyvStore = (dictionary: Dictionary) =>
    new (load("mcomp/keyv") as {KeyvMcomp: typeof KeyvMcomp}).KeyvMcomp(dictionary);

/** Returns the programs of a page of the manual, changed to use this grid patiently. */
function programs(page: string, config: string): string[] {
    const options = JSON.stringify({config, timeoutMs: PATIENCE, connectTimeoutMs: PATIENCE});
    return examples(join(SOURCE, "docs", "use", page)).map((program) =>
        program.replace("Grid.open()", `Grid.open(${options})`),
    );
}

/** Runs the body of a vitest test, with the few matchers that Keyv's suite uses. */
async function runBody(body: Body): Promise<void> {
    let made = 0,
        expected: number | undefined;
    const expect = (actual: unknown) => {
        made++;
        return {
            toBe: (value: unknown) => assert.equal(actual, value),
            toEqual: (value: unknown) => assert.deepEqual(actual, value),
            toBeTruthy: () => assert.ok(actual),
            toBeFalsy: () => assert.ok(!actual),
            toBeUndefined: () => assert.equal(actual, undefined),
            toBeNull: () => assert.equal(actual, null),
        };
    };
    await body({expect: Object.assign(expect, {assertions: (count: number) => (expected = count)})});
    assert.ok(expected === undefined ? made > 0 : made === expected, `it made ${made} assertions`);
}

/** Starts the site of the manual on a free port. Returns its URL, and a function that kills it. */
async function startSite(): Promise<{url: string; kill: () => Promise<unknown>}> {
    const child = spawn(process.execPath, ["site.mjs"], {
        cwd: user.folder,
        env: {...process.env, SESSION_SECRET: "s"},
        stdio: ["ignore", "pipe", "inherit"],
    });
    const exit = once(child, "exit"),
        {value: port} = (await createInterface({input: child.stdout})[Symbol.asyncIterator]().next()) as {
            value?: string;
        };
    assert.ok(port, "the site did not start");
    return {url: `http://127.0.0.1:${port}`, kill: () => (child.kill("SIGKILL"), exit)};
}

describe("plug-ins", () => {
    const shared = TestGrid.shared({nodes: 1, segment_size: 64 * MIB});

    before(() => {
        user.pack();
        user.write({"package.json": "{}"});
        user.run("npm", "install", ...NPM, "--ignore-scripts", PACKED, ...FRAMEWORKS, ...SUITE_NEEDS);
        user.run("tar", "-xzf", user.run("npm", "pack", ...NPM, SUITE).trim());
    });
    after(() => user.remove());

    test(
        "the Keyv store passes @keyv/test-suite",
        shared(async (grid) => {
            const suite = load("./package/dist/index.cjs") as Record<string, Suite>,
                setups: Hook[] = [],
                cleanups: Hook[] = [],
                cases: [string, Body][] = [];
            const runner = {
                beforeEach: (hook: Hook) => setups.push(hook),
                afterEach: (hook: Hook) => cleanups.push(hook),
                it: (name: string, body: Body) => cases.push([name, body]),
            };
            let dictionary: Dictionary;
            for (const part of ["default", "keyvIteratorTests"])
                suite[part]!(runner, loadKeyv(), () => newKeyvStore(dictionary));
            assert.equal(cases.length, 42);
            for (const [number, [name, body]] of cases.entries()) {
                if (name.endsWith("from other namespaces")) continue; // it gives one store to two of them
                // some tests leave calls in flight, which must not reach the next one
                dictionary = grid.dict(`keyv-${number}`, {size: MIB});
                const usesTtl = /ttl|expir/i.test(name + String(body));
                await repeatIfStalled(`Keyv ${name}`, usesTtl ? SUITE_TTL_MS : 0, async () => {
                    for (const hook of setups) await hook();
                    const startedAt = performance.now();
                    try {
                        await runBody(body);
                    } catch (cause) {
                        if (performance.now() - startedAt < SUITE_TTL_MS - 1) throw new Error(name, {cause});
                        throw new Late(`${name}: ${String(cause)}`, {cause});
                    }
                    for (const hook of cleanups) await hook();
                });
            }
        }),
    );

    test(
        "the Keyv store expires entries in the node, and keeps namespaces apart",
        shared(async (grid) => {
            const pages = grid.dict("pages"),
                open = (options: object) =>
                    new (loadKeyv())({store: newKeyvStore(pages), throwOnErrors: true, ...options});
            const shop = open({namespace: "shop", useKeyPrefix: false}),
                others = ["shop:eu", "shop::x", "shop:", "shop%3A"].map((namespace) => open({namespace}));
            assert.deepEqual(
                await shop.setMany([
                    {key: "a", value: 1, ttl: HOUR},
                    {key: "b", value: 2},
                    {key: "b", value: 3, ttl: HOUR},
                ]),
                [true, true, true],
            );
            await shop.set("over", 4, -1);
            await until(async () => (await pages.count()) === 2);
            assert.deepEqual(
                [await shop.get(["b", "c", "a"]), await shop.hasMany(["b", "c"])],
                [
                    [3, undefined, 1],
                    [true, false],
                ],
            );
            assert.equal(Math.ceil((await pages.ttlMs("shop::b"))! / HOUR), 1);
            await Promise.all(others.map((other, i) => other.set("a", i, Number.MAX_SAFE_INTEGER)));
            await shop.setMany(Array.from({length: 2500}, (_, i) => ({key: `key ${i}`, value: i})));
            await shop.clear();
            assert.deepEqual(
                [await pages.count(), await Promise.all(others.map((other) => other.get("a")))],
                [4, [0, 1, 2, 3]],
            );
            await open({namespace: undefined}).clear();
            assert.equal(await pages.count(), 0);
        }),
    );

    test(
        "the Keyv store works with Keyv 4, 5 and 6",
        shared(async (grid) => {
            type Class = ReturnType<typeof loadKeyv>;
            for (const [Version, deleted] of [
                [load("keyv4") as Class, false],
                [loadKeyv(), false],
                [(load("keyv6") as {Keyv: Class}).Keyv, [true, false]],
            ] as const) {
                const open = (namespace: string) => new Version({store: newKeyvStore(grid.dict("pages")), namespace});
                const shop = open("shop"),
                    blog = open("blog"),
                    listed: unknown[] = [];
                const value = {bytes: Buffer.from("x"), cut: "\ud83d"};
                await Promise.all([shop.set("a", 1, HOUR), shop.set("b", value), blog.set("a", 3)]);
                assert.deepEqual(await shop.get("b"), value);
                assert.deepEqual(await shop.delete(["b", "missing"]), deleted);
                for await (const entry of shop.iterator()) listed.push(entry);
                await shop.clear();
                assert.deepEqual([listed, await shop.get("a"), await blog.get("a")], [[["a", 1]], undefined, 3]);
                const store = newKeyvStore(grid.dict("pages"));
                assert.ok(new Version({store, namespace: "shop"}));
                assert.throws(() => new Version({store, namespace: "blog"}), /a KeyvMcomp for each Keyv/);
                const [shared, renamed] = [newKeyvStore(grid.dict("pages")), newKeyvStore(grid.dict("pages"))];
                assert.ok(new Version({store: shared}));
                assert.throws(() => new Version({store: shared, namespace: "blog"}), /a KeyvMcomp for each Keyv/);
                Object.assign(new Version({store: renamed}), {namespace: "blog"}); // as Cacheable does
            }
        }),
    );

    test(
        "Keyv without a namespace cannot reach other namespaces",
        shared(async (grid) => {
            const {Keyv: Keyv6} = load("keyv6") as {Keyv: ReturnType<typeof loadKeyv>},
                pages = grid.dict("pages"),
                other = new Keyv6({store: newKeyvStore(pages), namespace: "undefined"});
            // Keyv 4 puts "undefined:" before each key
            for (const [Version, foreign] of [
                [load("keyv4") as typeof Keyv6, ":b"],
                [loadKeyv(), "undefined::b"],
                [Keyv6, "undefined::b"],
            ] as const) {
                const plain = new Version({store: newKeyvStore(pages), namespace: undefined, throwOnErrors: true}),
                    keys = ["a:b::c", "b"],
                    listed: unknown[] = [];
                await Promise.all([other.set("b", "secret"), ...keys.map((key) => plain.set(key, 2))]);
                for (const call of [
                    () => plain.get(foreign),
                    () => plain.get([foreign]),
                    () => plain.set(foreign, 1),
                    () => plain.delete([foreign, keys[0]!]),
                ])
                    await assert.rejects(call, /give Keyv a namespace/, String(call));
                for await (const entry of plain.iterator()) listed.push((entry as unknown[])[1]);
                assert.deepEqual([listed, await other.get("b")], [[2, 2], "secret"]);
                await plain.clear();
                assert.equal(await pages.count(), Version === Keyv6 ? 1 : 0);
            }
        }),
    );

    test(
        "an ignored outage is a miss, and leaves no outdated value",
        shared(async (grid, servers) => {
            const pages = grid.cache("pages"),
                store = new KeyvMcomp(pages, {ignoreOutages: true});
            await pages.setMany({kept: 1, changed: 1});
            await servers.do("signal", 0, "SIGSTOP");
            assert.deepEqual([await store.get("kept"), await store.hasMany(["kept"])], [undefined, [false]]);
            await servers.do("kill", 0);
            const ordinary = pages.get("kept");
            assert.equal(await store.set("changed", 2), false);
            await until(() => store["breaker"]!["outdated"].has("changed"));
            await servers.do("start", 0);
            assert.deepEqual([await ordinary, await store.get("changed")], [1, undefined]);
            await until(async () => (await store.get("kept")) === 1 && !(await pages.has("changed")));
            await assert.rejects(store.set("a", undefined), TypeError);
        }),
    );

    test("an ignored outage at start-up causes a warning", async (t) => {
        const {mock} = t.mock.method(process, "emitWarning", () => {});
        assert.equal(
            await new KeyvMcomp(new Promise(() => {}), {ignoreOutages: true, timeoutMs: 1}).get("a"),
            undefined,
        );
        assert.match(mock.calls.map((call) => call.arguments[0]).join(), /reports misses/);
    });

    test("an ignored outage at start-up keeps no values", async (t) => {
        t.mock.method(process, "emitWarning", () => {});
        const store = new KeyvMcomp(new Promise(() => {}), {ignoreOutages: true, timeoutMs: 1});
        await store.get("a");
        const {mock} = t.mock.method(store["open"](), "then");
        assert.equal(await store.set("a", 1), false);
        assert.deepEqual([mock.calls.length, store["breaker"]!["outdated"].has("a")], [0, true]);
    });

    test(
        "a program that starts during an outage works once the grid is back",
        shared(async (grid, servers) => {
            const {host, port} = grid.config.nodes[0]!,
                options = {config: `mcomp://${host}:${port}`, timeoutMs: 20, connectTimeoutMs: PATIENCE};
            let opened: Grid | undefined;
            const open = async () => (opened = await Grid.open(options)).dict("early");
            await servers.do("kill", 0);
            const waiting = Grid.open({...options, waitMs: Infinity}),
                store = new KeyvMcomp(open);
            await assert.rejects(store.get("a"), {status: "UNAVAILABLE"});
            await assert.rejects(new KeyvMcomp(open()).get("a"), /give it a function/);
            options.timeoutMs = PATIENCE;
            await servers.do("start", 0);
            assert.equal(await store.set("a", 1), true);
            await Promise.all([opened!.close(), (await waiting).close()]);
        }),
    );

    test(
        "the Keyv programs of the manual run",
        shared(async (_, {config}) => {
            const [module, common] = programs("keyv.md", config).map((program) =>
                program.replace("60000", String(HOUR)),
            );
            user.write({"keyv.mjs": module!, "keyv.cjs": common!});
            assert.deepEqual(
                ["keyv.mjs", "keyv.cjs"].map((name) => user.run(process.execPath, name)),
                ["<p>hello</p>\n", "<p>hello</p>\n"],
            );
        }),
    );

    test(
        "an Express site keeps its sessions through restarts of the server and of itself",
        shared(async (grid, servers) => {
            const listen = 'const server = app.listen(0, "127.0.0.1", () => console.log(server.address().port));';
            user.write({"site.mjs": programs("keyv.md", servers.config)[2]!.replace("app.listen(3000);", listen)});
            let site = await startSite(),
                cookie = "";
            const visit = async (path = "/", method = "GET") => {
                const response = await fetch(site.url + path, {method, headers: {cookie, connection: "close"}});
                cookie = response.headers.get("set-cookie")?.split(";")[0] ?? cookie;
                return await response.text();
            };
            try {
                assert.deepEqual([await visit(), await visit()], ["visit 1\n", "visit 2\n"]);
                await servers.do("kill", 0);
                const duringOutage = visit();
                await servers.do("start", 0);
                assert.equal(await duringOutage, "visit 3\n");
                await site.kill();
                site = await startSite();
                assert.equal(await visit(), "visit 4\n");
                await visit("/logout", "POST");
                assert.deepEqual([await grid.dict("sessions").count(), await visit()], [0, "visit 1\n"]);
            } finally {
                await site.kill();
            }
        }),
    );

    test(
        "the session store follows the cookie's expiry, and reports errors",
        shared(async (grid) => {
            const {McompStore: Store} = load("mcomp/express-session") as {McompStore: typeof McompStore};
            const sessions = grid.dict("sessions"),
                store = new Store(Promise.resolve(sessions), {expireMs: 5 * HOUR});
            const call = (method: keyof McompStore, ...parameters: unknown[]) =>
                promisify(store[method] as (...all: unknown[]) => void).call(store, ...(parameters as []));
            const lasting = (hours: number) => ({cookie: {expires: new Date(Date.now() + hours * HOUR)}});
            const hoursLeft = async (id: string) => Math.ceil(((await sessions.ttlMs(id)) ?? 0) / HOUR),
                plain = {cookie: {}, name: "\ud800"};
            await call("set", "a", lasting(1));
            await call("set", "b", plain);
            assert.deepEqual([await hoursLeft("a"), await hoursLeft("b")], [1, 5]);
            for (const id of ["b", "destroyed"]) await call("touch", id, lasting(3));
            await call("touch", "a", lasting(4));
            await call("set", "a", await call("get", "a")); // as session.save() does
            assert.equal(await hoursLeft("a"), 4);
            await call("set", "a", lasting(Date.now() / HOUR)); // as with maxAge: Date.now()
            await call("set", "a", lasting(-1));
            assert.deepEqual(
                [await hoursLeft("b"), await call("get", "a"), await call("all"), await call("length")],
                [3, null, {b: plain}, 1],
            );
            await call("clear");
            assert.equal(await call("length"), 0);
            await grid.close();
            await assert.rejects(call("get", "b"), {status: "CANCELLED"});
        }),
    );

    test(
        "a slow request does not undo a logout, but saves a session that has only expired",
        shared(async (grid) => {
            type Session = {user?: string; save(callback: () => void): void};
            type Request = {session: Session};
            type Middleware = (request: object, response: object, next: (error?: unknown) => void) => void;
            const {McompStore: Store} = load("mcomp/express-session") as {McompStore: typeof McompStore};
            const sessions = grid.dict("sessions"),
                [store, otherStore] = [new Store(sessions), new Store(sessions)];
            const {Session} = load("express-session") as {Session: new (request: object, data: object) => Session};
            const save = (session: Session) => promisify(session.save.bind(session))();
            const logIn = async (id: string) => {
                const session = new Session({sessionID: id, sessionStore: store}, {cookie: {}, user: "ana"});
                await save(session);
                return session;
            };
            const middleware = (load("express-session") as (options: object) => Middleware)({
                store,
                secret: "s",
                resave: false,
                saveUninitialized: false,
            });
            const startRequest = async (id: string) => {
                const signed = (load("cookie-signature") as {sign(id: string, secret: string): string}).sign(id, "s"),
                    request = {url: "/", headers: {cookie: `connect.sid=s:${encodeURIComponent(signed)}`}};
                await promisify(middleware)(request, new ServerResponse(request as IncomingMessage));
                return (request as unknown as Request).session;
            };

            const first = await logIn("a"),
                slow = await startRequest("a");
            slow.user = "bo";
            await save(slow);
            assert.equal((await startRequest("a")).user, "bo");
            await promisify(otherStore.destroy.bind(otherStore))("a");
            for (const session of [first, slow, slow]) await save(session);
            assert.equal(await sessions.has("a"), false);

            let late: Session | undefined;
            await until(async () => {
                await logIn("b");
                await sessions.renew("b", 200);
                late = await startRequest("b");
                return late.user !== undefined;
            });
            await until(async () => !(await sessions.has("b")));
            await save(late!);
            assert.equal(await sessions.has("b"), true);
        }),
    );

    test("have types that the frameworks accept", () => {
        assert.doesNotMatch(
            readFileSync(load.resolve("mcomp/express-session").replace(/js$/, "d.ts"), "utf8"),
            /<reference path/,
        );
        user.write({
            "types.ts": `import session = require("express-session");
            import {Keyv, type KeyvStoreAdapter} from "keyv";
            import type {Grid} from "mcomp";
            import {McompStore} from "mcomp/express-session";
            import {KeyvMcomp} from "mcomp/keyv";
            declare const grid: Grid;
            const store: KeyvStoreAdapter = new KeyvMcomp(grid.cache("pages"));
            new Keyv({store});
            session({secret: "s", store: new McompStore(grid.dict<string>("sessions"))});\n`,
        });
        user.run(
            join(HERE, "node_modules", ".bin", "tsc"),
            "--noEmit",
            "--strict",
            "--skipLibCheck",
            "--target",
            "ES2022",
            "--lib",
            "ES2022",
            "--module",
            "node16",
            "types.ts",
        );
    });
});
