// SPDX-License-Identifier: Apache-2.0
/** Locks, with the clients that hold them and wait for them. */
import {fetchJson, grid} from "./grid.js";
import {count, el, escapeText, fillTable, formatSeconds, setText, table} from "./text.js";

/** @param {any} client */
const nameOf = ({name, user, program}) =>
    escapeText([name || "(unnamed)", program && `pid of ${program}`, user].filter(Boolean).join(", "), 200);

/** Fetches the locks. A holder or waiter with the default name, "HOST PID", gets the name of its program, if all
 *  connections with that process ID agree on it. */
export async function fetchLocks() {
    const response = await fetchJson("locks", {}, true),
        pidOf = (/** @type {any} */ {name}) => /^\S+ (\d+)$/.exec(name)?.[1],
        clients = response.items.flatMap((/** @type {any} */ lock) => [...lock.holders, ...lock.waiters]).filter(pidOf);
    // the connections are hidden from a user without the right to monitor
    const connections = clients.length ? await fetchJson("clients", {}, true).catch(() => null) : null;
    const programs = new Map();
    for (const {process_id, program} of connections && !connections.warning ? connections.items : []) {
        const pid = String(process_id);
        programs.set(pid, programs.has(pid) && programs.get(pid) !== program ? null : program);
    }
    for (const client of clients) client.program = programs.get(pidOf(client));
    return response;
}

/** Names the first of `total` clients. @param {any[]} clients @param {number} total */
const clientsCell = (clients, total) => ({
    text: `${nameOf(clients[0])}${total > 1 ? ` and ${total - 1} more` : ""}`,
    title: clients.map(nameOf).join("\n"),
});

/** @param {any} lock that nobody holds */
const describeVacancy = (lock) => (lock.unclaimed ? "its holder is expected back" : "free");

/** Draws the locks and their holders, sorted by number of waiters.
 *  @param {any} locks_table @param {any[]} locks @param {(name: string) => void} open */
export function drawLocks(locks_table, locks, open) {
    fillTable(
        locks_table,
        ["Lock", "Held by", ">For", ">Waiting"],
        locks
            .toSorted((a, b) => b.waiting - a.waiting || b.total - a.total)
            .map((lock) => ({
                key: lock.name,
                cells: [
                    {text: escapeText(lock.name), title: lock.shared ? "shared" : "", go: () => open(lock.name)},
                    lock.total ? clientsCell(lock.holders, lock.total) : describeVacancy(lock),
                    lock.total ? formatSeconds(lock.holders[0].held_ms / 1000) : "",
                    {text: count(lock.waiting), title: (lock.waiters ?? []).map(nameOf).join("\n")},
                ],
            })),
    );
}

/** Creates the view of a region that may be a lock. `isLock` returns undefined until that is known.
 *  @param {string} name */
export function createLockView(name) {
    const clients = table("Holders and waiters"),
        remark = el("p", {className: "muted small"});
    let /** @type {boolean | undefined} */ is_lock = grid.moment ? false : undefined;
    const load = async () => {
        if (grid.moment) return "";
        const {items, warning} = await fetchLocks(),
            lock = items.find((/** @type {any} */ one) => one.name === name);
        const {holders, waiters, total, waiting} = lock ?? {holders: [], waiters: [], total: 0, waiting: 0};
        const rows = [
            ...holders.map((/** @type {any} */ one) => [
                nameOf(one),
                lock.shared ? "holds, shared" : "holds",
                one.held_ms,
            ]),
            ...waiters.map((/** @type {any} */ one) => [nameOf(one), "waits", one.waited_ms]),
        ];
        is_lock = lock ? true : warning ? undefined : false;
        fillTable(
            clients,
            rows.length ? ["Client", "State", ">For"] : [],
            rows.map(([client, state, ms], i) => ({key: String(i), cells: [client, state, formatSeconds(ms / 1000)]})),
        );
        setText(remark, lock ? `${total ? `${total} holding` : describeVacancy(lock)}, ${waiting} waiting` : "");
        return warning && `Some locks may be missing: ${warning}`;
    };
    return {nodes: [remark, clients], load, isLock: () => is_lock};
}
