// SPDX-License-Identifier: Apache-2.0
/** The contents of a dictionary, a job queue or an event log, page by page. */
import {confirmChange, showValue, textBlock} from "./dialogs.js";
import {post, grid, fetchJson, momentParams, now, setProblem} from "./grid.js";
import {
    READ_ONLY,
    clock,
    dateTime,
    el,
    exact,
    fillTable,
    errorText,
    setText,
    formatSeconds,
    table,
    escapeText,
} from "./text.js";

const VERBS = {
    retry: {
        verb: "Retry",
        doing: "Retrying",
        done: "retried",
        path: "retry",
        effect: "Workers run each of them again.",
    },
    remove: {
        verb: "Remove",
        doing: "Removing",
        done: "removed",
        path: "remove-failed",
        effect: "They are deleted with their values and errors, and never run.",
    },
};
const STATES = ["failed", "taken", "waiting", "delayed"];
// a prefix search may read the whole dictionary, so it is repeated only after this multiple of its duration
const SEARCH_PAUSE_FACTOR = 100;
// if a long queue is refreshed less often than this, the page shows the time of its data
const STALE_MS = 3000;
// after an action, rows move under the pointer, so their buttons stay disabled for this long
const SETTLE_MS = 1000;
const LONG_KEY = 24; // a key with more characters may be cut off

/** @typedef {import("./data.js").Navigation} Navigation */

/** Describes when and why a job failed. @param {any} job */
const failureText = (job) =>
    `${job.failed_at_ms ? dateTime(job.failed_at_ms) : "time unknown"}: ${job.error || "no error was recorded"}`;

/** Fetches a complete value, and returns the contents of its dialog.
 *  @param {Record<string, string>} query selects one row @param {any} heading of the dialog */
async function loadValue(query, heading) {
    const [row] = (await fetchJson("rows", query, true)).items.rows;
    if (!row) throw new Error("It is no longer there.");
    if ("key" in row) setText(heading, escapeText(row.key, Infinity));
    return [
        textBlock(row.value),
        ...(row.state === "failed" ? [el("h3", {}, "Failure"), textBlock(failureText(row))] : []),
        ...(row.job_key ? [el("h3", {}, "Key"), el("pre", {}, escapeText(row.job_key, Infinity))] : []),
    ];
}

/** Returns a table cell that previews a value, and opens the complete value when clicked.
 *  @param {string} preview
 *  @param {string} title
 *  @param {Record<string, string>} query */
export const valueCell = (preview, title, query) => ({
    text: escapeText(preview, 310),
    expand: () => {
        showValue(title, (heading) => loadValue(query, heading));
    },
});

/** Creates the buttons for the previous and next page.
 *  @param {Navigation} navigation
 *  @param {string} key of the view's state that has the cursors of the pages from the second to the current one
 *  @param {string[]} [labels] */
export function createPager(navigation, key, labels = ["‹ Previous", "Next ›"]) {
    const cursors = navigation.state()[key]?.split(" ").filter(Boolean) ?? [];
    let /** @type {string | null} */ next = null;
    const turn = (/** @type {() => void} */ step) => () => {
        step();
        next = null;
        navigation.setState({[key]: cursors.join(" ")});
        navigation.reload();
    };
    const back = el(
            "button",
            {type: "button", className: "do", disabled: true, onclick: turn(() => cursors.pop())},
            labels[0],
        ),
        number = el("span", {className: "muted"});
    const forward = el(
        "button",
        {type: "button", className: "do", disabled: true, onclick: turn(() => next && cursors.push(next))},
        labels[1],
    );
    const node = el("div", {className: "pager", hidden: true}, back, number, forward);
    return {
        node,
        /** @returns {Record<string, string>} */
        query: () => (cursors.length ? {[key]: cursors[cursors.length - 1]} : {}),
        reset: () => {
            cursors.length = 0;
            navigation.setState({[key]: ""}, true);
        },
        update: (/** @type {string | null} */ cursor) => {
            next = cursor;
            back.disabled = !cursors.length;
            forward.disabled = !next;
            node.hidden = back.disabled && forward.disabled;
            setText(number, `page ${cursors.length + 1}`);
        },
    };
}

/** The part of a listing that depends on the kind of structure. `filter` returns extra query parameters. `draw` shows a
 *  page, and returns its caption and a remark.
 *  @typedef {{controls: any[], footer?: any, filter: () => Record<string, string>, draw: (page: any, entries: any) => [string,
 *  string]}} Listing @typedef {(query: Record<string, string>, navigation: Navigation, restart: () => void, reload: () => void, redraw: () => void) => Listing}
 *  ListingFactory */

/** Returns the cells of a dictionary's entry. @param {Record<string, string>} query @param {any} row */
function entryCells(query, row) {
    const key = escapeText(row.key),
        left = "calls_left" in row ? `${exact(row.calls_left)} ${row.calls_left === 1 ? "call" : "calls"} left; ` : "",
        value = valueCell(left + row.value, key, {...query, id: row.id});
    return [
        key.length > LONG_KEY ? {text: key, title: key, go: value.expand} : key,
        value,
        row.type,
        row.left_ms ? formatSeconds(row.left_ms / 1000) : "",
    ];
}

/** @type {ListingFactory} */
function createDictListing(query, navigation, restart) {
    let parameter = navigation.state().match === "exact" ? "id" : "prefix";
    const hint = () => (parameter === "prefix" ? "Find keys by their start" : "Find one key");
    const [search, limit, period] = [
        ["key", hint()],
        ["limit", "Limit, such as 10"],
        ["period", "Period, such as 60s"],
    ].map(([key, label]) =>
        el("input", {
            className: "search",
            placeholder: label,
            ariaLabel: label,
            spellcheck: false,
            autocomplete: "off",
            value: navigation.state()[key] ?? "",
            oninput: (/** @type {any} */ event) => {
                navigation.setState({[key]: event.target.value}, true);
                restart();
            },
        }),
    );
    const limiter = el(
        "div",
        {className: "limiter", hidden: true},
        el(
            "span",
            {className: "muted small"},
            "The grid does not store a limiter's settings. To see the calls left, enter",
        ),
        limit,
        period,
    );
    const choose = (/** @type {string} */ value) => {
        parameter = value;
        search.placeholder = search.ariaLabel = hint();
        navigation.setState({match: value === "id" ? "exact" : ""});
        for (const button of buttons) button.setAttribute("aria-checked", String(button.value === value));
        restart();
    };
    const buttons = [
        ["prefix", "Starts with"],
        ["id", "Exact key"],
    ].map(([value, label]) =>
        el(
            "button",
            {
                type: "button",
                role: "radio",
                value,
                ariaChecked: String(value === parameter),
                onclick: () => {
                    choose(value);
                },
            },
            label,
        ),
    );
    const hexOf = (/** @type {string} */ key) =>
        [...new globalThis.TextEncoder().encode(key)].map((byte) => byte.toString(16).padStart(2, "0")).join("");
    return {
        controls: [
            search,
            el("div", {className: "seg", role: "radiogroup", ariaLabel: "How keys are matched"}, buttons),
            limiter,
        ],
        filter: () => ({
            ...(search.value ? {[parameter]: hexOf(search.value)} : {}),
            ...(limit.value && period.value ? {limit: limit.value.trim(), period: period.value.trim()} : {}),
        }),
        draw: ({rows, next}, entries) => {
            limiter.hidden &&= !rows.some((/** @type {any} */ row) => row.type === "limit");
            fillTable(
                entries,
                ["Key", "Value", "Type", ">Ends in"],
                rows.map((/** @type {any} */ row) => ({key: row.id, cells: entryCells(query, row)})),
            );
            const searched = search.value && parameter === "prefix" ? `Searched at ${clock(now())}.` : "";
            return [
                `${rows.length} shown${next ? ", more follow" : ""}`,
                search.value && !rows.length
                    ? `There is no such key${searched && ": none starts like this"}. ${searched}`
                    : searched,
            ];
        },
    };
}

/** Asks whether to retry or remove the jobs that have failed so far, and passes that selection to `act`.
 *  @param {string} name of the queue @param {typeof VERBS.retry} action
 *  @param {any} result the element that will report the result @param {(selection: string) => void} act */
async function confirmAllFailed(name, {verb, effect}, result, act) {
    const {selection, count} = await (await post("select-failed", {name})).json();
    if (!result.isConnected) return; // the user has left the queue
    confirmChange(
        `${verb} ${exact(count)} failed ${count === 1 ? "job" : "jobs"} of ${escapeText(name)}?`,
        `${effect} Jobs that fail from now on are not affected.`,
        `${verb} ${exact(count)}`,
        () => act(selection),
    );
}

/** Creates the controls that retry and remove failed jobs.
 *  @param {string} name of the queue
 *  @param {{restart: () => void, reload: () => void, redraw: () => void}} list */
function createJobActions(name, list) {
    let is_busy = false,
        settling = 0;
    const result = el("p", {className: "result", role: "status"});
    const access = (is_in_row = true) => ({
        disabled: is_busy || (is_in_row && settling > 0) || !grid.write || grid.moment !== null,
        title: grid.write ? "" : READ_ONLY,
    });
    /** Runs one action at a time. Its error goes to the banner, which is always in view.
     *  @param {string} progress @param {string} subject of an error @param {() => Promise<string | void>} work */
    const run = async (progress, subject, work) => {
        is_busy = true;
        list.redraw();
        setProblem("action", "");
        setText(result, `${progress} …`);
        const outcome = await work().catch((error) => setProblem("action", `${subject}: ${errorText(error)}`));
        setText(result, outcome ?? "");
        is_busy = false;
        settling++;
        list.redraw();
        setTimeout(() => {
            settling--;
            list.redraw();
        }, SETTLE_MS);
    };
    const change = (/** @type {keyof typeof VERBS} */ action, /** @type {any} */ {id: number, token}) =>
        run(`${VERBS[action].doing} job ${number}`, `Job ${number}`, async () => {
            await post(VERBS[action].path, {name, number, token}).finally(list.reload);
            return `Job ${number} was ${VERBS[action].done}.`;
        });
    const changeAll = (/** @type {keyof typeof VERBS} */ action, /** @type {string} */ selection) =>
        run(`${VERBS[action].doing} the failed jobs`, "Failed jobs", async () => {
            const {done} = VERBS[action],
                {[done]: count, skipped} = await (
                    await post(`${action}-all-failed`, {selection}).finally(list.restart)
                ).json();
            const others = skipped ? ` Skipped, because they had changed meanwhile: ${exact(skipped)}.` : "";
            return `${exact(count)} failed ${count === 1 ? "job was" : "jobs were"} ${done}.${others}`;
        });
    const bulkButton = (/** @type {keyof typeof VERBS} */ action) => {
        const {verb} = VERBS[action],
            ask = () => confirmAllFailed(name, VERBS[action], result, (selection) => void changeAll(action, selection));
        const onclick = () => void run("Counting the failed jobs", "Failed jobs", ask);
        return el("button", {type: "button", className: "do", onclick}, `${verb} all failed`);
    };
    const bulk = el("div", {className: "actions", hidden: true}, bulkButton("retry"), bulkButton("remove"));
    const update = (/** @type {number} */ failed) => {
        bulk.hidden = failed === 0;
        for (const button of bulk.children) Object.assign(button, access(false));
    };
    const cells = (/** @type {any} */ job) => [
        {
            text: "Retry",
            ...access(),
            go: () => {
                void change("retry", job);
            },
        },
        {
            text: "Remove",
            ...access(),
            go: () => {
                confirmChange(
                    `Remove job ${job.id}?`,
                    "It is deleted with its value and error, and never runs.",
                    "Remove",
                    () => {
                        void change("remove", job);
                    },
                );
            },
        },
    ];
    return {bulk, result, update, cells};
}

/** @type {ListingFactory} */
function createJobListing(query, navigation, restart, reload, redraw) {
    let state = STATES.find((one) => one === navigation.state().state) ?? "";
    const actions = createJobActions(query.name, {restart, reload, redraw});
    const buttons = ["", ...STATES].map((value) =>
        el(
            "button",
            {
                type: "button",
                role: "radio",
                value,
                ariaChecked: String(value === state),
                onclick: () => {
                    state = value;
                    navigation.setState({state});
                    restart();
                },
            },
            value || "all",
        ),
    );
    const jobRows = (/** @type {any} */ job) => {
        const open = (/** @type {string} */ preview) => valueCell(preview, `Job ${job.id}`, {...query, id: job.id});
        const cells = [job.id, job.state, String(job.attempts), {...open(job.value), title: job.type}];
        return job.state !== "failed"
            ? [{key: job.id, cells: [...cells, "", ""]}]
            : [
                  {key: job.id, cells: [...cells, ...actions.cells(job)]},
                  {key: `${job.id} failure`, cells: [{...open(failureText(job).replace(/\s*\n\s*/g, " ")), span: 6}]},
              ];
    };
    return {
        controls: [
            el("div", {className: "seg wraps", role: "radiogroup", ariaLabel: "State of the jobs"}, buttons),
            actions.bulk,
        ],
        footer: actions.result,
        filter: () => /** @type {Record<string, string>} */ (state ? {state} : {}),
        draw: ({rows, counts, scanned}, entries) => {
            for (const button of buttons) {
                button.setAttribute("aria-checked", String(button.value === state));
                setText(button, button.value ? `${counts[button.value].toLocaleString("en")} ${button.value}` : "all");
            }
            actions.update(counts.failed);
            fillTable(entries, [">Job", "State", ">Tried", "Value", "", ""], rows.flatMap(jobRows));
            const total = STATES.reduce((sum, name) => sum + counts[name], 0);
            return [
                total ? `${rows.length} of ${total.toLocaleString("en")} jobs` : "no jobs",
                scanned === undefined
                    ? ""
                    : `This queue is long: besides the failed jobs, only ${scanned.toLocaleString("en")} were examined. mcomp jobs list prints all.`,
            ];
        },
    };
}

/** @type {ListingFactory} */
const createLogListing = (query) => ({
    controls: [],
    filter: () => ({}),
    draw: ({rows, first, last}, entries) => {
        const is_empty = BigInt(last) < BigInt(first);
        fillTable(
            entries,
            [">Number", "Time", "Value", "Type"],
            rows.map((/** @type {any} */ row) => ({
                key: row.id,
                cells: [
                    row.id,
                    {text: dateTime(row.time_ms), title: new Date(row.time_ms).toJSON()},
                    valueCell(row.value, `Entry ${row.id}`, {...query, id: row.id}),
                    row.type,
                ],
            })),
        );
        return [
            is_empty ? "empty" : `${first} to ${last}, the newest first`,
            is_empty || rows.length ? "" : "The entries of this page have been overwritten.",
        ];
    },
});

/** Creates the paginated view of a dictionary, job queue or event log.
 *  @param {"dict" | "jobs" | "log"} kind
 *  @param {string} name
 *  @param {any} caption
 *  @param {Navigation} navigation
 *  @returns {import("./text.js").View} */
export function createRowsView(kind, name, caption, navigation) {
    const {reload} = navigation,
        query = {kind, name, ...momentParams()},
        entries = table("Entries"),
        remark = el("p", {className: "muted small", role: "status"});
    const pager = createPager(navigation, "cursor", kind === "log" ? ["‹ Newer", "Older ›"] : undefined);
    let resting = {request: "", until_ms: 0}; // the last costly request, and when to repeat it
    let /** @type {any} */ shown_page = null;
    const restart = () => {
        resting.until_ms = 0;
        pager.reset();
        reload();
    };
    const /** @type {Listing} */ listing = {dict: createDictListing, jobs: createJobListing, log: createLogListing}[
            kind
        ](
            query,
            navigation,
            restart,
            () => {
                resting.until_ms = 0;
                reload();
            },
            () => shown_page && listing.draw(shown_page, entries),
        );
    return {
        nodes: [...listing.controls, remark, pager.node, entries, listing.footer],
        load: async (isCurrent) => {
            const values = {...query, ...listing.filter(), ...pager.query()},
                request = JSON.stringify(values),
                start_ms = performance.now();
            if (request === resting.request && start_ms < resting.until_ms) return;
            resting.until_ms = 0;
            const {items: page} = await fetchJson("rows", values, true);
            if (!isCurrent()) return;
            resting = {
                request,
                until_ms:
                    "prefix" in values
                        ? start_ms + SEARCH_PAUSE_FACTOR * (performance.now() - start_ms)
                        : start_ms + (page.pause_ms ?? 0),
            };
            shown_page = page;
            const [title, text] = listing.draw(page, entries);
            setText(caption, page.pause_ms > STALE_MS && !grid.moment ? `${title}, as of ${clock(now())}` : title);
            setText(remark, text);
            pager.update(page.next);
            // the jobs of this page were retried or removed
            if (page.rows.length === 0 && kind === "jobs" && "cursor" in values && !page.next && !("scanned" in page))
                restart();
        },
    };
}
