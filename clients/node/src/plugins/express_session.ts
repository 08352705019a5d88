// SPDX-License-Identifier: Apache-2.0
// A store for express-session, exported as "mcomp/express-session". See docs/use/keyv.md.
import {type SessionData, Store} from "express-session";
import {describe} from "../base/arguments.js";
import {checkOptions} from "../base/options.js";
import type {Dictionary} from "../index.js";
import {type DictionarySource, openSource} from "./source.js";

const CONCURRENT_LOADS = 256;
const LATENCY_MS = 1000;
const TTL_MAX_MS = 50 * 365 * 86400000; // a dictionary may take a longer duration for a point in time, and refuse it

type Callback<Result = void> = (error: unknown, result?: Result) => void;

/** Options of {@link McompStore}. */
export interface McompStoreOptions {
    /** Milliseconds after its last request for which a session is kept if its cookie has no expiry. Default 86400000,
     *  one day. */
    readonly expireMs?: number | undefined;
}

/** For each object that was read from an entry or saved to one: when that entry expires, by performance.now(). */
const expiries = new WeakMap<SessionData, number>();

/** Reads a session. touch() extends only the entry, so the cookie's expiry is derived from that. */
async function load(sessions: Dictionary, id: string): Promise<SessionData | null> {
    const requestedAt = Date.now(),
        startedAt = performance.now();
    const entry = await sessions.entry(id);
    if (!entry) return null;
    const session = JSON.parse(entry.value as string) as SessionData;
    if (session.cookie?.expires && entry.ttlMs < Infinity) {
        const expires = requestedAt + entry.ttlMs;
        // A small difference is only the latency of set().
        if (expires - new Date(session.cookie.expires).getTime() > Math.min(LATENCY_MS, entry.ttlMs / 10))
            session.cookie.expires = new Date(expires).toISOString();
    }
    if (typeof session === "object") expiries.set(session, startedAt + entry.ttlMs);
    return session;
}

/** Writes a session. If the entry of a request's session has disappeared before its expiry, the session was destroyed,
 *  and is not written again. */
async function save(sessions: Dictionary, id: string, session: SessionData, expireMs: number): Promise<void> {
    const text = JSON.stringify(session),
        startedAt = performance.now(),
        isOfRequest = session.req !== undefined && session.id === id,
        expiry = isOfRequest ? expiries.get(session) : undefined;
    if (expiry === undefined || !(await sessions.set(id, text, {expireMs, ifPresent: true}))) {
        if (expiry !== undefined && performance.now() < expiry) {
            expiries.set(session, Infinity);
            return;
        }
        await sessions.set(id, text, {expireMs});
    }
    if (isOfRequest) expiries.set(session, startedAt + expireMs);
}

/** Keeps sessions in a dictionary, which must hold nothing else: `session({store: new
 *  McompStore(grid.dict("sessions")), ...})`. */
export class McompStore extends Store {
    private readonly expireMs: number;
    private readonly open: () => Promise<Dictionary>;

    constructor(dictionary: DictionarySource, options: McompStoreOptions = {}) {
        super();
        checkOptions("McompStore", options, ["expireMs"]);
        const {expireMs = 86400000} = options;
        if (!(expireMs > 0 && expireMs < Infinity))
            throw new RangeError(`expireMs = ${expireMs} is not a valid duration: use milliseconds, more than 0`);
        this.expireMs = expireMs;
        this.open = openSource(dictionary);
    }

    /** Passes an operation's outcome to the callback, outside the promise so that the callback's own exceptions are not
     *  caught. */
    private run<Result>(
        callback: Callback<Result> | undefined,
        operation: (dictionary: Dictionary) => Promise<Result>,
    ): void {
        const report =
            callback ??
            ((error) => error && process.emitWarning(`mcomp: the session store has failed: ${String(error)}`));
        this.open()
            .then(operation)
            .then(
                (result) => process.nextTick(report, null, result),
                (error: unknown) => process.nextTick(report, error),
            );
    }

    private ttlMs(session: SessionData): number {
        if (typeof session !== "object" || session instanceof Promise)
            throw new TypeError(`the session is ${describe(session)}: pass an object`);
        const {cookie} = session;
        return cookie?.expires ? Math.min(new Date(cookie.expires).getTime() - Date.now(), TTL_MAX_MS) : this.expireMs;
    }

    get(id: string, callback: Callback<SessionData | null>): void {
        this.run(callback, (sessions) => load(sessions, id));
    }

    /** Called by express-session to turn the result of get() into a request's session. */
    // eslint-disable-next-line @typescript-eslint/no-explicit-any -- the build lacks express-session's type Session
    override createSession(request: unknown, data: SessionData): any {
        const session = super.createSession(request, data);
        expiries.set(session, expiries.get(data) ?? Infinity);
        return session;
    }

    set(id: string, session: SessionData, callback?: Callback): void {
        this.run(callback, async (sessions) => {
            const expireMs = this.ttlMs(session);
            if (expireMs <= 0) {
                if (await sessions.delete(id)) expiries.delete(session);
            } else {
                await save(sessions, id, session, expireMs);
            }
        });
    }

    /** Extends a session's life without writing it, so that it neither overwrites a concurrent change nor revives a
     *  destroyed session. */
    touch(id: string, session: SessionData, callback?: Callback): void {
        this.run(callback, async (sessions) => {
            const expireMs = this.ttlMs(session);
            await (expireMs <= 0 ? sessions.delete(id) : sessions.renew(id, expireMs));
        });
    }

    destroy(id: string, callback?: Callback): void {
        this.run(callback, async (sessions) => void (await sessions.delete(id)));
    }

    /** Returns all sessions by their ids. */
    all(callback: Callback<Record<string, SessionData>>): void {
        this.run(callback, async (sessions) => {
            const ids: string[] = [];
            const found = new Map<string, SessionData>();
            for await (const id of sessions.keys()) ids.push(id);
            while (ids.length > 0) {
                const batch = ids.splice(-CONCURRENT_LOADS);
                const loaded = await Promise.all(batch.map((id) => load(sessions, id)));
                loaded.forEach((session, i) => session && found.set(batch[i]!, session));
            }
            return Object.fromEntries(found);
        });
    }

    length(callback: Callback<number>): void {
        this.run(callback, (sessions) => sessions.count());
    }

    clear(callback?: Callback): void {
        this.run(callback, (sessions) => sessions.clear());
    }
}
