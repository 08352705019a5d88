// SPDX-License-Identifier: Apache-2.0
/** The Data tab: regions and locks, the contents of one region, or what differs between two moments. */
import {createArrayView, describeArray} from "./array.js";
import {fillChanges, fillRegion, whileComparing} from "./changes.js";
import {grid, learnName} from "./grid.js";
import {createLockView, drawLocks, fetchLocks} from "./locks.js";
import {showRange} from "./map.js";
import {createRestoreButton} from "./restore_button.js";
import {createPager, createRowsView} from "./rows.js";
import {
    HASHED_NAMES,
    exact,
    momentTime,
    bytes,
    clock,
    createFilter,
    el,
    fillTable,
    heading,
    hex,
    setText,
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
/** @typedef {{filter: string, order: string, page: number}} Listing */

/** @typedef {import("./grid.js").Region} Region @typedef {import("./text.js").View} View */
/** Callbacks that the panel gives to the tab.
 *  `state` returns what the user has chosen in the open view, and `setState` changes it. `select` opens a region, or
 *  the list for null. `openAt` shows the open region as it was at a moment.
 *  @typedef {Record<string, string>} ViewState
 *  @typedef {{select: (name: string | null, state?: ViewState) => void, refreshRegions: () => void,
 *  openAt: (moment: import("./grid.js").Moment, state: ViewState) => void, state: () => ViewState,
 *  setState: (values: ViewState, is_typing?: boolean) => void,
 *  showByte: (address: number) => void, reload: () => void,
 *  showOnMap: (from: number, end: number) => void}} Navigation */

/** Returns the kind of structure that the region's name implies, or null. The contents are not checked.
 *  @param {{name: string, type: string | null}} region */
const structureOf = ({name, type}) =>
    /** @type {"dict" | "jobs" | "log" | null} */ (
        type ? null : (/^(dict|jobs|log)\//.exec(baseName(name))?.[1] ?? null)
    );

/** @param {string} name */
const findRegion = (name) => grid.regions.find((region) => region.name === name);

/** Returns a region and, if it is a split dictionary, its other parts. @param {Region} region */
const partsOf = (region) => [region, ...grid.regions.filter(({part_of}) => part_of === region.name)];

/** @param {Region} region */
const totalBytes = (region) => partsOf(region).reduce((sum, part) => sum + part.bytes, 0);

/** Describes the size and location of a region, with all its parts. @param {Region} region */
function extentOf(region) {
    const parts = partsOf(region),
        size = bytes(totalBytes(region));
    return parts.length > 1 ? `${size} in ${parts.length} parts` : `${size} at ${hex(region.at, grid.digits)}`;
}

/** Returns the exact number of a structure's entries with a comma after it, or "" if it is unknown.
 *  @param {Region} region */
function describeEntries(region) {
    const entries = partsOf(region).reduce((sum, part) => sum + Number(part.structure?.entries), 0),
        [one, many] = region.structure?.kind === "table" ? ["row", "rows"] : ["entry", "entries"];
    return Number.isNaN(entries) ? "" : `${exact(entries)} ${entries === 1 ? one : many}, `;
}

/** Describes what a region holds. @param {Region} region */
function kindOf(region, parts = partsOf(region)) {
    const {structure} = region;
    if (parts.some((part) => part.structure?.damaged)) return "▲ damaged";
    if (structure) return structure.kind === "queue" ? "jobs" : structure.kind;
    return structureOf(region) ? "unknown" : region.type ? describeArray(region.type, region.shape) : "bytes";
}

/** Returns a structure's name without the region's prefix, such as "dict/". @param {string} name */
const structureName = (name) => name.slice(name.indexOf("/") + 1);

/** @param {string} name @param {Navigation} navigation */
function openRegion(name, navigation) {
    const region = findRegion(name);
    if (region) showRange(region.at, region.end);
    navigation.select(name);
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
        const array = name.endsWith(".dtype") ? all.get(name.slice(0, -".dtype".length)) : undefined;
        if (array?.region.type === "records") all.delete(name); // it only lists that array's fields
        const whole = region.part_of === null ? undefined : all.get(region.part_of);
        if (whole === undefined) continue;
        whole.size += size;
        whole.entries += entries;
        whole.parts.push(region);
        all.delete(name);
    }
    return [...all.values()];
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
        openRegion(region.name, navigation);
    };
    return [
        {text: name, title: name, go},
        `${is_lock ? "lock" : kindOf(region, parts)}${region.is_read_only ? ", read-only" : ""}`,
        [...nodes].sort((a, b) => a - b).join(", "),
        !structureOf(region) ? "" : Number.isNaN(entries) ? "?" : exact(entries),
        {text: bytes(size), title: `${exact(size)} bytes`},
    ];
}

/** Creates the controls that filter, sort and page the list of regions.
 *  @param {Listing} listing @param {Navigation} navigation @param {() => void} draw */
function createListControls(listing, navigation, draw) {
    const change = (/** @type {Partial<Listing>} */ values) => {
        const {filter, order, page} = Object.assign(listing, {page: 0}, values);
        navigation.setState(
            {filter, order: order === "Name" ? "" : order, page: page ? String(page) : ""},
            "filter" in values,
        );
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
    search.onchange = () => void learnName(search.value);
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
    const {filter = "", order, page} = navigation.state(),
        listing = {filter, order: Object.hasOwn(ORDERS, order) ? order : "Name", page: parseInt(page, 10) || 0};
    let /** @type {any[]} */ locks = [],
        sorted = {of: /** @type {Region[]} */ ([]), order: "", rows: /** @type {Row[]} */ ([])};
    const caption = el("span"),
        regions = table("Regions"),
        held = el("span"),
        locks_table = table("Locks"),
        locks_box = el(
            "div",
            {className: "after", hidden: true},
            heading("Locks", held),
            el("div", {className: "locks"}, locks_table),
        ),
        remark = el("p", {className: "muted small"}),
        controls = createListControls(listing, navigation, draw);
    function draw() {
        if (sorted.of !== grid.regions || sorted.order !== listing.order)
            sorted = {of: grid.regions, order: listing.order, rows: listRegions().sort(ORDERS[listing.order])};
        const matches = createFilter(listing.filter),
            found = sorted.rows.filter(({region}) => matches(region)),
            pages = Math.ceil(found.length / ROWS),
            lock_names = new Set(locks.map((lock) => lock.name));
        if (grid.regions_ms) listing.page = Math.max(0, Math.min(listing.page, pages - 1));
        const first = listing.page * ROWS,
            rows = found.slice(first, first + ROWS),
            range = rows.length ? `${first + 1}–${first + rows.length} of ${found.length}` : "none";
        controls.update(pages);
        setText(
            remark,
            `${describeQuota()} ${grid.regions.some((region) => region.is_hashed) ? HASHED_NAMES : ""}`.trim(),
        );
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
        drawLocks(locks_table, locks.filter(matches), (name) => openRegion(name, navigation));
    }
    return {
        nodes: [controls.node, locks_box, heading("Structures and regions", caption), remark, regions],
        draw,
        problem: () =>
            grid.regions_problem &&
            `${grid.regions_problem}${grid.regions_ms ? ` Shown is what was known at ${clock(grid.regions_ms)}.` : ""}`,
        load: async () => {
            if (grid.moment) return "";
            const {items, warning} = await fetchLocks();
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

/** Returns the first region of the table that has this region, or undefined. @param {string} name */
function findTable(name) {
    const first = findRegion(baseName(name));
    return first && partsOf(first).some((part) => part.structure?.kind === "table") ? first : undefined;
}

/** Creates the view of one region's contents. @param {string} name @param {Navigation} navigation @returns {View} */
function createRegionView(name, navigation) {
    const caption = el("span"),
        place = el("p", {className: "muted small"}),
        region = findRegion(name),
        structure = region && structureOf(region),
        lock = region && !structure && !region.type ? createLockView(name) : null;
    const first = findTable(name);
    const /** @type {import("./summary.js").Source | "" | null | undefined} */ source = first
            ? {params: {name: first.name, table: "1"}, bytes: totalBytes(first)}
            : region?.type && {params: {name}, bytes: region.bytes, id: region.id};
    const contents = source
        ? createArrayView(source, navigation)
        : structure
          ? createRowsView(structure, structureName(name), caption, navigation)
          : lock;
    // look the region up again: it may have been dropped or moved since
    const draw = () => {
        const current = findRegion(name),
            absent = `There ${grid.moment ? "was no such region at this time" : "is no such region now"}.`;
        const advice =
            lock?.isLock() === false
                ? ". These are bytes without a structure that mcomp knows: the map shows them."
                : "";
        const kind = current?.type
            ? `array of ${describeArray(current.type, current.shape)}`
            : lock?.isLock() && "lock";
        setText(
            place,
            current
                ? `${kind || kindOf(current)}, ${describeEntries(current)}${extentOf(current)}${advice}`
                : grid.regions_ms
                  ? absent
                  : "",
        );
    };
    const actions = backButton("‹ All regions", navigation),
        onclick = () => {
            const current = findRegion(name);
            if (current) navigation.showOnMap(current.at, current.end);
        };
    actions.append(el("button", {type: "button", className: "do", onclick}, "Show on the map"));
    return {
        nodes: [
            actions,
            heading(escapeText(name, Infinity), caption),
            place,
            ...(contents?.nodes ?? []),
            createRestoreButton(name),
        ],
        draw,
        load: contents?.load,
        isOutdated: () => {
            const current = findRegion(name);
            return current?.id !== region?.id || (Boolean(current?.structure) && !findTable(name) !== !first);
        },
    };
}

/* ---- comparison ---- */

/** Creates the buttons that leave a comparison, and show the open region at one of its moments.
 *  @param {string} name @param {Navigation} navigation */
function createMomentLinks(name, navigation) {
    const buttons = [grid.base, grid.moment].map(
        (moment, i) =>
            moment &&
            el(
                "button",
                {type: "button", className: "do", onclick: () => navigation.openAt(moment, {})},
                `Open ${"AB"[i]}, ${momentTime(moment)}`,
            ),
    );
    const draw = () => {
        buttons[0].hidden = !grid.base_names?.includes(name);
        buttons[1].hidden = !findRegion(name);
    };
    return {buttons, draw};
}

/** Creates the view of the differences between two points in time.
 *  @param {string | null} name of a region
 *  @param {Navigation} navigation
 *  @returns {View} */
function createComparison(name, navigation) {
    const parts = {
        found: el("span"),
        about: el("p", {className: "about"}),
        regions: table("Changed regions"),
        download: el("button", {type: "button", className: "do", hidden: true}),
        pager: createPager(navigation, "pages"),
        entries: table("What differs"),
        remark: el("p", {className: "muted small", role: "status"}),
    };
    if (name !== null) {
        const dictionary = structureOf({name, type: null}) === "dict" ? structureName(name) : null,
            actions = backButton("‹ All changes", navigation),
            links = createMomentLinks(name, navigation);
        actions.append(...links.buttons, parts.download);
        return {
            draw: links.draw,
            nodes: [
                actions,
                heading(escapeText(name, Infinity), parts.found),
                parts.about,
                parts.pager.node,
                parts.entries,
                parts.remark,
                createRestoreButton(name),
            ],
            load: () => whileComparing(parts, () => fillRegion(parts, name, dictionary, navigation)),
        };
    }
    return {
        nodes: [heading("Changed", parts.found), parts.regions, parts.remark],
        load: () => whileComparing(parts, () => fillChanges(parts, (region) => openRegion(region, navigation))),
    };
}

/** Creates the Data tab.
 *  @param {string | null} name of the selected region
 *  @param {Navigation} navigation
 *  @returns {View} */
export function createDataTab(name, navigation) {
    if (grid.base) return createComparison(name, navigation);
    return name === null ? createRegionList(navigation) : createRegionView(name, navigation);
}
