// SPDX-License-Identifier: Apache-2.0
/** The Data tab: regions and locks, the contents of one region, or what differs between two moments. */
import {createArrayView, describeArray} from "./array.js";
import {fillChanges, fillRegion} from "./changes.js";
import {grid, fetchJson} from "./grid.js";
import {showRange} from "./map.js";
import {createRowsView} from "./rows.js";
import {confirmRestore} from "./snapshots.js";
import {
    READ_ONLY,
    bytes,
    clock,
    count,
    createFilter,
    el,
    fillTable,
    heading,
    hex,
    setText,
    formatSeconds,
    table,
    escapeText,
    baseName,
} from "./text.js";

const ROWS = 100;
const collator = new Intl.Collator(undefined, {numeric: true});
/** @typedef {{region: Region, size: number, entries: number, parts: Region[]}} Row */
/** @type {Record<string, (a: Row, b: Row) => number>} */
const ORDERS = {
    Name: (a, b) => collator.compare(a.region.name, b.region.name),
    Size: (a, b) => b.size - a.size,
    Entries: (a, b) => (b.entries || 0) - (a.entries || 0),
};
/** The position in the list of regions, which is kept while one of them is open. */
const listing = {filter: "", order: "Name", page: 0};

/** @typedef {import("./grid.js").Region} Region @typedef {import("./text.js").View} View */
/** Callbacks that the panel gives to the tab.
 *  @typedef {{select: (region: Region | null) => void, showByte: (address: number) => void, reload: () => void,
 *  showOnMap: (from: number, end: number) => void}} Navigation */

/** Returns the kind of structure that the region's name implies, or null. The contents are not checked.
 *  @param {Region} region */
const structureOf = ({name, type}) =>
    /** @type {"dict" | "jobs" | "log" | null} */ (
        type ? null : (/^(dict|jobs|log)\//.exec(baseName(name))?.[1] ?? null)
    );

/** Returns a region and, if it is a split dictionary, its other parts. @param {Region} region */
const partsOf = (region) => [region, ...grid.regions.filter(({part_of}) => part_of === region.name)];

/** Describes the size and location of a region, with all its parts. @param {Region} region */
function extentOf(region) {
    const parts = partsOf(region),
        size = bytes(parts.reduce((sum, part) => sum + part.bytes, 0));
    return parts.length > 1 ? `${size} in ${parts.length} parts` : `${size} at ${hex(region.at, grid.digits)}`;
}

/** Describes what a region holds. @param {Region} region */
function kindOf(region, parts = partsOf(region)) {
    const {structure} = region;
    if (parts.some((part) => part.structure?.damaged)) return "▲ damaged";
    if (structure) return structure.kind === "queue" ? "jobs" : structure.kind;
    return structureOf(region) ? "unknown" : region.type ? "array" : "bytes";
}

/** Returns a structure's name without the region's prefix, such as "dict/". @param {Region} region */
const structureName = (region) => region.name.slice(region.name.indexOf("/") + 1);

/** @param {Region} region @param {Navigation} navigation */
function openRegion(region, navigation) {
    showRange(region.at, region.end);
    navigation.select(region);
}

/* ---- all regions ---- */

/** Lists the regions, merging the parts of a dictionary that spans several nodes. `entries` is NaN if any part could
 *  not be read. */
function listRegions() {
    const all = new Map(
        grid.regions.map((region) => [
            region.name,
            {region, size: region.bytes, entries: Number(region.structure?.entries), parts: [region]},
        ]),
    );
    for (const [name, {region, size, entries}] of all) {
        const whole = region.part_of === null ? undefined : all.get(region.part_of);
        if (whole === undefined) continue;
        whole.size += size;
        whole.entries += entries;
        whole.parts.push(region);
        all.delete(name);
    }
    return [...all.values()];
}

/** Draws the locks and their holders, sorted by number of waiters. @param {any} locks_table @param {any[]} locks */
function drawLocks(locks_table, locks) {
    fillTable(
        locks_table,
        ["Lock", "Held by", ">For", ">Waiting"],
        locks
            .toSorted((a, b) => b.waiting - a.waiting || b.total - a.total)
            .map((lock) => {
                const [first] = lock.holders,
                    holder = (/** @type {any} */ one) =>
                        escapeText(one.user ? `${one.name}, ${one.user}` : one.name, 100);
                const more = lock.total > 1 ? ` and ${lock.total - 1} more` : "",
                    all = lock.holders.map(holder).join("\n");
                return {
                    key: lock.name,
                    cells: [
                        {text: escapeText(lock.name), title: lock.shared ? "shared" : ""},
                        first
                            ? {text: `${holder(first)}${more}`, title: all}
                            : lock.unclaimed
                              ? "its holder is expected back"
                              : "free",
                        first ? formatSeconds(first.held_ms / 1000) : "",
                        count(lock.waiting),
                    ],
                };
            }),
    );
}

/** Describes what a user with rights by name sees, and its quota. Returns "" for other users. */
function describeQuota() {
    if (!grid.quota || grid.moment) return "";
    const {user, names, read_names, quota_bytes, used_bytes, max_names, used_names} = grid.quota;
    const limit = quota_bytes === null ? "(no limit)" : `of ${bytes(quota_bytes)}`;
    return escapeText(
        [
            names.length
                ? `User ${user} uses ${bytes(used_bytes)} ${limit} and ${used_names} of ${max_names} names, for ${names.join(", ")}.`
                : "",
            read_names.length ? `${names.length ? "It" : `User ${user}`} may read ${read_names.join(", ")}.` : "",
            "Other regions are hidden.",
        ]
            .join(" ")
            .trim(),
        1000,
    );
}

/** Returns the cells of a region in the list. @param {Row} row @param {boolean} is_lock @param {Navigation} navigation */
function regionCells({region, size, entries, parts}, is_lock, navigation) {
    const name = escapeText(region.name, Infinity),
        nodes = new Set();
    for (const {at, end} of parts) {
        for (let node = Math.floor(at / grid.node_bytes); node * grid.node_bytes < end; node++) nodes.add(node);
    }
    const go = () => {
        openRegion(region, navigation);
    };
    return [
        {text: name, title: name, go},
        `${is_lock ? "lock" : kindOf(region, parts)}${region.is_read_only ? ", read-only" : ""}`,
        [...nodes].sort((a, b) => a - b).join(", "),
        !structureOf(region) ? "" : Number.isNaN(entries) ? "?" : count(entries),
        bytes(size),
    ];
}

/** Creates the controls that filter, sort and page the list of regions. @param {() => void} draw */
function createListControls(draw) {
    const change = (/** @type {Partial<typeof listing>} */ values) => {
        Object.assign(listing, {page: 0}, values);
        draw();
    };
    const hint = "Filter by name",
        search = el("input", {
            className: "search",
            placeholder: hint,
            ariaLabel: hint,
            spellcheck: false,
            autocomplete: "off",
            value: listing.filter,
        });
    search.oninput = () => change({filter: search.value});
    const orders = Object.keys(ORDERS).map((order) =>
        el("button", {type: "button", role: "radio", onclick: () => change({order})}, order),
    );
    const turn = (/** @type {string} */ label, /** @type {number} */ step) =>
        el("button", {type: "button", className: "do", onclick: () => change({page: listing.page + step})}, label);
    const previous = turn("‹ Previous", -1),
        next = turn("Next ›", 1);
    return {
        node: el(
            "div",
            {className: "controls"},
            search,
            el("div", {className: "seg", role: "radiogroup", ariaLabel: "Sort by"}, orders),
            previous,
            next,
        ),
        update: (/** @type {number} */ pages) => {
            for (const button of orders) button.ariaChecked = String(button.textContent === listing.order);
            previous.hidden = next.hidden = pages < 2;
            previous.disabled = listing.page === 0;
            next.disabled = listing.page >= pages - 1;
        },
    };
}

/** Creates the list of all regions and locks. @param {Navigation} navigation @returns {View} */
function createRegionList(navigation) {
    let /** @type {any[]} */ locks = [],
        sorted = {of: /** @type {Region[]} */ ([]), order: "", rows: /** @type {Row[]} */ ([])};
    const caption = el("span"),
        regions = table("Regions"),
        held = el("span"),
        locks_table = table("Locks"),
        locks_box = el("div", {className: "after", hidden: true}, heading("Locks", held), locks_table),
        quota = el("p", {className: "muted small"}),
        controls = createListControls(draw);
    function draw() {
        if (sorted.of !== grid.regions || sorted.order !== listing.order)
            sorted = {of: grid.regions, order: listing.order, rows: listRegions().sort(ORDERS[listing.order])};
        const matches = createFilter(listing.filter),
            found = sorted.rows.filter(({region}) => matches(region)),
            pages = Math.ceil(found.length / ROWS),
            lock_names = new Set(locks.map((lock) => lock.name));
        listing.page = Math.max(0, Math.min(listing.page, pages - 1));
        const first = listing.page * ROWS,
            rows = found.slice(first, first + ROWS),
            range = rows.length ? `${first + 1}–${first + rows.length} of ${found.length}` : "none";
        controls.update(pages);
        setText(quota, describeQuota());
        setText(
            caption,
            grid.regions_ms
                ? `${range}${listing.filter && " matching"}`
                : grid.regions_problem
                  ? "unknown"
                  : "loading …",
        );
        fillTable(
            regions,
            ["Name", "Kind", "Nodes", ">Entries", ">Size"],
            rows.map((row) => ({
                key: row.region.name,
                cells: regionCells(row, lock_names.has(row.region.name), navigation),
            })),
        );
        locks_box.hidden = locks.length === 0;
        setText(held, `${locks.filter((lock) => lock.total).length} held`);
        drawLocks(locks_table, locks.filter(matches));
    }
    return {
        nodes: [controls.node, heading("Structures and regions", caption), quota, regions, locks_box],
        draw,
        problem: () =>
            grid.regions_problem &&
            `${grid.regions_problem}${grid.regions_ms ? ` Shown is what was known at ${clock(grid.regions_ms)}.` : ""}`,
        load: async () => {
            if (grid.moment) return "";
            const {items, warning} = await fetchJson("locks", {}, true);
            locks = items;
            return warning && `Some locks may be missing: ${warning}`;
        },
    };
}

/* ---- one region ---- */

/** Creates a button that returns to the list of regions. @param {string} label @param {Navigation} navigation */
const backButton = (label, navigation) =>
    el(
        "p",
        {className: "actions"},
        el(
            "button",
            {
                className: "do",
                type: "button",
                onclick: () => {
                    navigation.select(null);
                },
            },
            label,
        ),
    );

/** Creates the button that restores the region to the shown moment, or to the earlier one of a comparison. Returns null
 *  in the live view.
 *  @param {Region} region */
function restoreButton(region) {
    const moment = grid.base ?? grid.moment;
    return moment
        ? el(
              "p",
              {},
              el(
                  "button",
                  {
                      className: "do",
                      type: "button",
                      disabled: !grid.write,
                      title: grid.write ? "" : READ_ONLY,
                      onclick: () => {
                          confirmRestore(moment, baseName(region.name));
                      },
                  },
                  `Bring it back as it was at ${clock(moment.ms)}`,
              ),
          )
        : null;
}

/** Creates the view of one region's contents. @param {Region} region @param {Navigation} navigation @returns {View} */
function createRegionView(region, navigation) {
    const caption = el("span"),
        place = el("p", {className: "muted small"}),
        structure = structureOf(region);
    const rows = structure
        ? createRowsView(structure, structureName(region), caption, navigation.reload)
        : region.type
          ? createArrayView(region.name, navigation.reload)
          : null;
    // look the region up again: it may have been selected at another point in time, or been dropped or moved since
    const draw = () => {
        const current = grid.regions.find((one) => one.name === region.name);
        const absent = grid.regions_ms
            ? `There ${grid.moment ? "was no such region at this time" : "is no such region now"}.`
            : "";
        const advice =
            structure || current?.type
                ? ""
                : ". These are bytes without a structure that mcomp knows: the map shows them.";
        const type = current?.type ? ` of ${describeArray(current)}` : "";
        setText(place, current ? `${kindOf(current)}${type}, ${extentOf(current)}${advice}` : absent);
    };
    const actions = backButton("‹ All regions", navigation),
        onclick = () => {
            const {at, end} = grid.regions.find((one) => one.name === region.name) ?? region;
            navigation.showOnMap(at, end);
        };
    actions.append(el("button", {type: "button", className: "do", onclick}, "Show on the map"));
    return {
        nodes: [
            actions,
            heading(escapeText(region.name, Infinity), caption),
            place,
            ...(rows?.nodes ?? []),
            restoreButton(region),
        ],
        draw,
        load: rows?.load,
    };
}

/* ---- comparison ---- */

/** Creates the view of the differences between two points in time.
 *  @param {Region | null} region
 *  @param {Navigation} navigation
 *  @returns {View} */
function createComparison(region, navigation) {
    const parts = {
        found: el("span"),
        regions: table("Changed regions"),
        entries: table("What differs"),
        remark: el("p", {className: "muted small", role: "status"}),
    };
    if (region) {
        return {
            nodes: [
                backButton("‹ All changes", navigation),
                heading(escapeText(region.name), parts.found),
                parts.entries,
                parts.remark,
                restoreButton(region),
            ],
            load: () =>
                fillRegion(
                    parts,
                    region,
                    structureOf(region) === "dict" ? structureName(region) : null,
                    navigation.showByte,
                ),
        };
    }
    const select = (/** @type {any} */ {name, address_str, length_str}) => {
        const at = Number(address_str),
            size = Number(length_str);
        openRegion(
            {name, at, end: at + size, bytes: size, structure: null, type: null, shape: null, part_of: null},
            navigation,
        );
    };
    return {
        nodes: [heading("Changed", parts.found), parts.regions, parts.remark],
        load: () => fillChanges(parts, select),
    };
}

/** Creates the Data tab.
 *  @param {Region | null} region the selected region
 *  @param {Navigation} navigation
 *  @returns {View} */
export function createDataTab(region, navigation) {
    if (grid.base) return createComparison(region, navigation);
    return region ? createRegionView(region, navigation) : createRegionList(navigation);
}
