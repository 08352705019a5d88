// SPDX-License-Identifier: Apache-2.0
/** The contents of a dictionary, a job queue or an event log, page by page. */
import {post, grid, fetchJson, momentParams, now} from "./grid.js";
import {
    READ_ONLY,
    clock,
    dateTime,
    el,
    fillTable,
    errorText,
    setText,
    formatSeconds,
    table,
    escapeText,
} from "./text.js";

const STATES = ["failed", "taken", "waiting", "delayed"];
// a prefix search may read the whole dictionary, so it is repeated only after this multiple of its duration
const SEARCH_PAUSE_FACTOR = 100;
// if a long queue is refreshed less often than this, the page shows the time of its data
const STALE_MS = 3000;

/** Escapes text for a <pre> element, keeping its line breaks. @param {string} text */
const escapeLines = (text) =>
    text
        .split("\n")
        .map((line) => escapeText(line, Infinity))
        .join("\n");

/** Describes when and why a job failed. @param {any} job */
const failureText = (job) =>
    `${job.failed_at_ms ? dateTime(job.failed_at_ms) : "time unknown"}: ${job.error || "no error was recorded"}`;

/** Fetches a complete value, and shows it in a dialog.
 *  @param {string} title
 *  @param {Record<string, string>} query selects one row */
async function showValue(title, query) {
    const text = el("pre", {tabIndex: 0}, "…");
    const dialog = el(
        "dialog",
        {
            className: "large",
            ariaLabel: "Value",
            onclose: () => {
                dialog.remove();
            },
        },
        el("h2", {}, title),
        text,
        el(
            "div",
            {className: "answers"},
            el(
                "button",
                {
                    type: "button",
                    className: "do",
                    autofocus: true,
                    onclick: () => {
                        dialog.close();
                    },
                },
                "Close",
            ),
        ),
    );
    document.body.append(dialog);
    dialog.showModal();
    try {
        const [row] = (await fetchJson("rows", query, true)).items.rows;
        if (!row) throw new Error("It is no longer there.");
        if ("key" in row) setText(dialog.firstChild, escapeText(row.key, Infinity));
        setText(text, escapeLines(row.value));
        if (row.job_key) text.after(el("h3", {}, "Key"), el("pre", {}, escapeText(row.job_key, Infinity)));
        if (row.state === "failed")
            text.after(el("h3", {}, "Failure"), el("pre", {tabIndex: 0}, escapeLines(failureText(row))));
    } catch (error) {
        text.replaceWith(el("p", {className: "notice", role: "alert"}, `▲ ${errorText(error)}`));
    }
}

/** Returns a table cell that previews a value, and opens the complete value when clicked.
 *  @param {string} preview
 *  @param {string} title
 *  @param {Record<string, string>} query */
export const valueCell = (preview, title, query) => ({
    text: escapeText(preview, 310),
    expand: () => {
        void showValue(title, query);
    },
});

/** Asks for confirmation, then calls `act`.
 *  @param {string} question
 *  @param {string} effect
 *  @param {string} label of the button
 *  @param {() => void} act */
function confirmChange(question, effect, label, act) {
    const dialog = el(
        "dialog",
        {
            ariaLabel: label,
            onclose: () => {
                dialog.remove();
            },
        },
        el("h2", {}, question),
        el("p", {}, effect),
        el(
            "div",
            {className: "answers"},
            el(
                "button",
                {
                    type: "button",
                    className: "do",
                    autofocus: true,
                    onclick: () => {
                        dialog.close();
                    },
                },
                "Cancel",
            ),
            el(
                "button",
                {
                    type: "button",
                    className: "do danger",
                    onclick: () => {
                        dialog.close();
                        act();
                    },
                },
                label,
            ),
        ),
    );
    document.body.append(dialog);
    dialog.showModal();
}

/** Creates the buttons for the previous and next page. @param {() => void} reload @param {string[]} labels */
function createPager(reload, labels) {
    /** @type {string[]} cursors of the pages from the second to the current one */
    const cursors = [];
    let /** @type {string | null} */ next = null;
    const turn = (/** @type {() => void} */ step) => () => {
        step();
        next = null;
        reload();
    };
    const back = el("button", {type: "button", className: "do", onclick: turn(() => cursors.pop())}, labels[0]),
        number = el("span", {className: "muted"});
    const forward = el(
        "button",
        {type: "button", className: "do", onclick: turn(() => next && cursors.push(next))},
        labels[1],
    );
    const node = el("div", {className: "pager", hidden: true}, back, number, forward);
    return {
        node,
        /** @returns {Record<string, string>} */
        query: () => (cursors.length ? {cursor: cursors[cursors.length - 1]} : {}),
        reset: () => {
            cursors.length = 0;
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
 *  @typedef {{controls: any[], filter: () => Record<string, string>, draw: (page: any, entries: any) => [string,
 *  string]}} Listing @typedef {(query: Record<string, string>, restart: () => void, reload: () => void) => Listing}
 *  ListingFactory */

/** @type {ListingFactory} */
function createDictListing(query, restart) {
    let parameter = "prefix";
    const hint = "Find keys";
    const search = el("input", {
        className: "search",
        placeholder: hint,
        ariaLabel: hint,
        spellcheck: false,
        autocomplete: "off",
        oninput: restart,
    });
    const choose = (/** @type {string} */ value) => {
        parameter = value;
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
        ],
        filter: () => /** @type {Record<string, string>} */ (search.value ? {[parameter]: hexOf(search.value)} : {}),
        draw: ({rows, next}, entries) => {
            fillTable(
                entries,
                ["Key", "Value", ">Ends in"],
                rows.map((/** @type {any} */ row) => ({
                    key: row.id,
                    cells: [
                        escapeText(row.key),
                        valueCell(row.value, escapeText(row.key), {...query, id: row.id}),
                        row.left_ms ? formatSeconds(row.left_ms / 1000) : "",
                    ],
                })),
            );
            const searched = search.value && parameter === "prefix" ? `Searched at ${clock(now())}.` : "";
            return [
                `${rows.length} shown${next ? ", more follow" : ""}`,
                search.value && !rows.length ? `There is no such key. ${searched}` : searched,
            ];
        },
    };
}

/** Creates the controls that retry and remove failed jobs.
 *  @param {string} name of the queue
 *  @param {() => void} reload */
function createJobActions(name, reload) {
    let is_busy = false,
        failed = 0;
    const problem = el("p", {className: "notice", role: "alert"}),
        result = el("p", {className: "muted small", role: "status"});
    const access = () => ({
        disabled: is_busy || !grid.write || grid.moment !== null,
        title: grid.write ? "" : READ_ONLY,
    });
    const change = async (/** @type {"retry" | "remove"} */ action, /** @type {string} */ number = "") => {
        is_busy = !number;
        update(failed);
        setText(problem, "");
        setText(result, is_busy ? "Working …" : "");
        try {
            const response = await (number
                ? post({retry: "retry", remove: "remove-failed"}[action], {name, number})
                : post(`${action}-all-failed`, {name}));
            const done = {retry: "retried", remove: "removed"}[action],
                count = (await response.json())[done];
            setText(
                result,
                number
                    ? `Job ${number} was ${done}.`
                    : `${count.toLocaleString("en")} failed ${count === 1 ? "job was" : "jobs were"} ${done}.`,
            );
        } catch (error) {
            setText(result, "");
            setText(problem, `▲ ${number ? `Job ${number}: ` : ""}${errorText(error)}`);
        }
        is_busy = false;
        update(failed);
        reload();
    };
    const bulkButton = (
        /** @type {"retry" | "remove"} */ action,
        /** @type {string} */ verb,
        /** @type {string} */ effect,
    ) =>
        el(
            "button",
            {
                type: "button",
                className: "do",
                onclick: () => {
                    confirmChange(
                        `${verb} all failed jobs of ${escapeText(name)}?`,
                        `Failed now: ${failed.toLocaleString("en")}. ${effect}`,
                        `${verb} all`,
                        () => {
                            void change(action);
                        },
                    );
                },
            },
            `${verb} all failed`,
        );
    const bulk = el(
        "div",
        {className: "actions", hidden: true},
        bulkButton("retry", "Retry", "Workers run each of them again."),
        bulkButton("remove", "Remove", "They are deleted with their values and errors, and never run."),
    );
    const update = (/** @type {number} */ count) => {
        failed = count;
        bulk.hidden = failed === 0;
        for (const button of bulk.children) Object.assign(button, access());
    };
    const cells = (/** @type {string} */ number) => [
        {
            text: "Retry",
            ...access(),
            go: () => {
                void change("retry", number);
            },
        },
        {
            text: "Remove",
            ...access(),
            go: () => {
                confirmChange(
                    `Remove job ${number}?`,
                    "It is deleted with its value and error, and never runs.",
                    "Remove",
                    () => {
                        void change("remove", number);
                    },
                );
            },
        },
    ];
    return {nodes: [bulk, problem, result], update, cells};
}

/** @type {ListingFactory} */
function createJobListing(query, restart, reload) {
    let state = "";
    const actions = createJobActions(query.name, reload);
    const buttons = ["", ...STATES].map((value) =>
        el(
            "button",
            {
                type: "button",
                role: "radio",
                value,
                ariaChecked: String(!value),
                onclick: () => {
                    state = value;
                    restart();
                },
            },
            value || "all",
        ),
    );
    const jobRows = (/** @type {any} */ job) => {
        const open = (/** @type {string} */ preview) => valueCell(preview, `Job ${job.id}`, {...query, id: job.id});
        const cells = [job.id, job.state, String(job.attempts), open(job.value)];
        return job.state !== "failed"
            ? [{key: job.id, cells: [...cells, "", ""]}]
            : [
                  {key: job.id, cells: [...cells, ...actions.cells(job.id)]},
                  {key: `${job.id} failure`, cells: [{...open(failureText(job).replace(/\s*\n\s*/g, " ")), span: 6}]},
              ];
    };
    return {
        controls: [
            el("div", {className: "seg wraps", role: "radiogroup", ariaLabel: "State of the jobs"}, buttons),
            ...actions.nodes,
        ],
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
            [">Number", "Time", "Value"],
            rows.map((/** @type {any} */ row) => ({
                key: row.id,
                cells: [
                    row.id,
                    {text: dateTime(row.time_ms), title: new Date(row.time_ms).toJSON()},
                    valueCell(row.value, `Entry ${row.id}`, {...query, id: row.id}),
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
 *  @param {() => void} reload
 *  @returns {import("./text.js").View} */
export function createRowsView(kind, name, caption, reload) {
    const query = {kind, name, ...momentParams()},
        entries = table("Entries"),
        remark = el("p", {className: "muted small", role: "status"});
    const pager = createPager(reload, kind === "log" ? ["‹ Newer", "Older ›"] : ["‹ Previous", "Next ›"]);
    let resting = {request: "", until_ms: 0}; // the last costly request, and when to repeat it
    const restart = () => {
        resting.until_ms = 0;
        pager.reset();
        reload();
    };
    const listing = {dict: createDictListing, jobs: createJobListing, log: createLogListing}[kind](
        query,
        restart,
        () => {
            resting.until_ms = 0;
            reload();
        },
    );
    return {
        nodes: [...listing.controls, remark, pager.node, entries],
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
