// SPDX-License-Identifier: Apache-2.0
// A store for express-session, exported as "mcomp/express-session". See docs/use/express-session.md.
import {type SessionData, Store} from "express-session";
import type {Dictionary} from "../index.js";

type Callback<Result = void> = (error: unknown, result?: Result) => void;

/** Options of {@link McompStore}. */
export interface McompStoreOptions {
    /** Milliseconds after its last request for which a session is kept if its cookie has no expiry. Default 86400000,
     *  one day. */
    readonly expireMs?: number | undefined;
}

/** Keeps sessions in a dictionary, which must hold nothing else: `session({store: new
 *  McompStore(grid.dict("sessions")), ...})`. */
export class McompStore extends Store {
    private readonly expireMs: number;

    constructor(
        private readonly dictionary: Dictionary | Promise<Dictionary>,
        {expireMs = 86400000}: McompStoreOptions = {},
    ) {
        super();
        if (!(expireMs > 0 && expireMs < Infinity))
            throw new RangeError(`expireMs = ${expireMs} is not a valid duration: use milliseconds, more than 0`);
        this.expireMs = expireMs;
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
        Promise.resolve(this.dictionary)
            .then(operation)
            .then(
                (result) => process.nextTick(report, null, result),
                (error: unknown) => process.nextTick(report, error),
            );
    }

    private ttlMs({cookie}: SessionData): number {
        return cookie?.expires ? new Date(cookie.expires).getTime() - Date.now() : this.expireMs;
    }

    get(id: string, callback: Callback<SessionData | null>): void {
        this.run(
            callback,
            async (sessions) =>
                JSON.parse(((await sessions.get(id)) as string | undefined) ?? "null") as SessionData | null,
        );
    }

    set(id: string, session: SessionData, callback?: Callback): void {
        this.run(callback, async (sessions) => {
            const expireMs = this.ttlMs(session);
            await (expireMs <= 0 ? sessions.delete(id) : sessions.set(id, JSON.stringify(session), {expireMs}));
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
            const entries: [string, SessionData][] = [];
            for await (const [id, text] of sessions) entries.push([id, JSON.parse(text as string) as SessionData]);
            return Object.fromEntries(entries);
        });
    }

    length(callback: Callback<number>): void {
        this.run(callback, (sessions) => sessions.count());
    }

    clear(callback?: Callback): void {
        this.run(callback, (sessions) => sessions.clear());
    }
}
