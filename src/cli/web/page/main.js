// SPDX-License-Identifier: Apache-2.0
/** The page's entry point: connects the map, the panel and the timeline, and handles keyboard and pointer input. */
import {
    pollGrid,
    initToken,
    grid,
    isLive,
    listen,
    loadGridInfo,
    nodesDown,
    regionAt,
    sleep,
    setProblem,
} from "./grid.js";
import {pollHealth} from "./health.js";
import {initLocation} from "./location.js";
import {
    addressAtScreen,
    centreAddress,
    describeAddress,
    focusedRange,
    initMap,
    isZoomedOut,
    kinds,
    mapCallbacks,
    pan,
    ramp,
    recolour,
    redraw,
    resize,
    showAll,
    showRange,
    showsBytes,
    showsUnknown,
    squareBytes,
    zoom,
} from "./map.js";
import {pollSoon, colouredBy, pollMemory, memory} from "./memory.js";
import {drawPanel, initPanel, navigation, openTab, rebuildPanel, shown} from "./panel.js";
import {goToAddress, initSearch, suggestNames} from "./search.js";
import {$, bytes, dateTime, el, hex, errorText, plural, setText, swatch, escapeText} from "./text.js";
import {drawActions, initSnapshots} from "./snapshots.js";
import {drawTime, initTimeline, timelineCallbacks} from "./time.js";

const MODES = {time: "Last write", writes: "Writes", changed: "Changes"};
const TYPING_MS = 1200,
    CLICK_PX = 5,
    RECONNECT_MS = 3000;

/* ---- breadcrumbs and legend ---- */

function drawCrumbs() {
    const [at, end] = focusedRange(),
        steps = [{name: `All ${bytes(grid.total)}`, go: showAll}];
    if (!isZoomedOut() && at >= 0) {
        const node = Math.floor(at / grid.node_bytes),
            region = grid.regions[regionAt(at)];
        steps.push({
            name: `node ${node}`,
            go: () => {
                showRange(node * grid.node_bytes, (node + 1) * grid.node_bytes);
            },
        });
        if (region && end <= region.end)
            steps.push({
                name: escapeText(region.name, 40),
                go: () => {
                    showRange(region.at, region.end);
                },
            });
    }
    const text = steps.map((step) => step.name).join("|"),
        crumbs = $("crumbs");
    if (crumbs.drawn === text) return;
    crumbs.drawn = text;
    crumbs.replaceChildren(
        ...steps.flatMap((step, i) => [
            i ? el("span", {className: "muted"}, "›") : "",
            el("button", {type: "button", onclick: step.go}, step.name),
        ]),
    );
}

function drawLegend() {
    const legend = $("legend"),
        by = colouredBy(),
        is_dark = document.documentElement.hasAttribute("data-dark");
    const reason = grid.is_moment_missing
        ? "no data"
        : grid.quota && isLive() && !nodesDown().length
          ? "not in your regions"
          : "no answer or no right";
    const text = [
        grid.moment !== null,
        grid.base !== null,
        showsBytes() || `${by}${squareBytes()}`,
        is_dark,
        grid.newest_round > 0,
        showsUnknown(),
        reason,
    ];
    const unknown = showsUnknown() ? el("span", {}, el("i", {className: "swatch hatched"}), reason) : "";
    if (legend.drawn === text.join()) return;
    legend.drawn = text.join();
    if (showsBytes()) {
        legend.replaceChildren(
            unknown,
            swatch("var(--never)", "zero", "wide"),
            ...kinds().map(([name, colour]) => swatch(colour, name, "wide")),
            swatch("var(--lit)", grid.base ? "changed" : grid.moment ? "something else now" : "just changed"),
        );
        return;
    }
    const scale = el("canvas", {width: 240, height: 1}),
        context = scale.getContext("2d"),
        is_page = squareBytes() === 4096;
    ramp().forEach((colour, i) => {
        context.fillStyle = colour;
        context.fillRect(i, 0, 1, 1);
    });
    const shares = ["1 %", "100 %"],
        writes = is_page ? ["0.001/s", "1 k/s"] : ["0.1/s", "100 k/s"];
    const ends = {time: ["6 h ago", "1 s ago"], writes, changed: shares, between: shares}[by] ?? [];
    const names = {
        time: "last write",
        writes: "writes to a square",
        between: "differs between A and B",
        changed: grid.newest_round ? "written since the newest snapshot" : "ever written (no snapshot is known)",
    };
    const name = grid.moment && !grid.base ? "written since then" : names[/** @type {keyof typeof names} */ (by)];
    legend.replaceChildren(
        unknown,
        el("b", {className: grid.moment ? "" : "wide"}, name),
        swatch("var(--never)", by === "time" && !grid.moment ? "never" : "none", "wide"),
        el("span", {className: "scale"}, ends[0], scale, ends[1]),
        el("span", {className: "wide"}, "■ = ", el("b", {}, bytes(squareBytes()))),
    );
}

/** Switches the map's colouring mode. @param {string} by */
function colourBy(by) {
    memory.requested.by = by;
    for (const button of $("modes").children) button.setAttribute("aria-checked", String(button.dataset.by === by));
    pollSoon();
    redraw();
    drawLegend();
}

mapCallbacks.moved = () => {
    drawCrumbs();
    drawLegend();
    $("modes").hidden = showsBytes() || grid.moment !== null;
};
mapCallbacks.drawn = drawLegend;

const ADVICE = "Click for the bytes. Type an address to go there.";

/** @param {number} address */
function selectByte(address) {
    shown.address = address;
    openTab("bytes");
    $("say").textContent = describeAddress(address);
}

/* ---- keyboard ---- */

/** The address being typed. After "0x", its digits are a whole number; otherwise they are the first of grid.digits. */
const typed = {digits: "", has_prefix: false, timer: /** @type {any} */ (null)};

/** Ends the typing. Goes to the address if it is complete. */
function finishAddress() {
    const {digits, has_prefix} = typed,
        address = parseInt(has_prefix ? digits : digits.padEnd(grid.digits, "0"), 16);
    clearTimeout(typed.timer);
    Object.assign(typed, {digits: "", has_prefix: false});
    $("typed").hidden = true;
    try {
        setProblem("action", "");
        if (digits && (has_prefix || digits.length === grid.digits || address >= grid.total)) goToAddress(address);
    } catch (error) {
        setProblem("action", errorText(error));
    }
}

/** Appends a character to the address being typed, and zooms into the square that it selects. @param {string} key */
function typeAddress(key) {
    Object.assign(typed, key === "x" ? {digits: "", has_prefix: true} : {digits: typed.digits + key});
    const {digits, has_prefix} = typed,
        left = grid.digits - digits.length,
        from = parseInt(digits, 16) * 16 ** left;
    $("typed").hidden = false;
    $("typed").textContent = `0x${digits}${has_prefix ? "" : "·".repeat(left)}`;
    if (!has_prefix && from < grid.total) showRange(from, Math.min(grid.total, from + Math.max(256, 16 ** left)));
    clearTimeout(typed.timer);
    if (left === 0 && !has_prefix) finishAddress();
    else typed.timer = setTimeout(finishAddress, TYPING_MS);
}

/** Handles the page's keyboard shortcuts. @param {KeyboardEvent} event */
function onKey(event) {
    if (event.ctrlKey || event.altKey || event.metaKey) return;
    const step = 120,
        offsets = {ArrowLeft: [-step, 0], ArrowRight: [step, 0], ArrowUp: [0, -step], ArrowDown: [0, step]};
    const way = offsets[/** @type {keyof typeof offsets} */ (event.key)];
    if (way) pan(way[0], way[1]);
    else if (event.key === "+" || event.key === "=") zoom(2);
    else if (event.key === "-") zoom(0.5);
    else if (event.key === "Backspace") zoom(0.25);
    else if (event.key === "Home") showAll();
    else if (event.key === "Enter" && typed.has_prefix) finishAddress();
    else if (event.key === "Enter" && centreAddress() >= 0) selectByte(centreAddress());
    else if (event.key === "m") {
        const names = Object.keys(MODES);
        colourBy(names[(names.indexOf(memory.requested.by) + 1) % names.length]);
    } else if (/^[0-9a-fx]$/i.test(event.key)) typeAddress(event.key.toLowerCase());
    else return;
    event.preventDefault();
    $("say").textContent = describeAddress(centreAddress());
}

/* ---- pointer ---- */

function initPointer() {
    const map = $("map"),
        /** @type {Map<number, {x: number, y: number}>} */ pointers = new Map();
    let way = 0,
        apart = 0;
    const at = (/** @type {PointerEvent | WheelEvent} */ event) => {
        const box = map.getBoundingClientRect();
        return {x: event.clientX - box.left, y: event.clientY - box.top};
    };
    map.addEventListener("pointerdown", (/** @type {PointerEvent} */ event) => {
        map.setPointerCapture(event.pointerId);
        pointers.set(event.pointerId, at(event));
        way = pointers.size > 1 ? CLICK_PX : 0;
        apart = 0;
    });
    map.addEventListener("pointermove", (/** @type {PointerEvent} */ event) => {
        const now = at(event),
            before = pointers.get(event.pointerId);
        if (!before) {
            $("hover").textContent = describeAddress(addressAtScreen(now.x, now.y)) || ADVICE;
            return;
        }
        pointers.set(event.pointerId, now);
        const [one, other] = pointers.values();
        if (other) {
            const distance = Math.hypot(one.x - other.x, one.y - other.y);
            if (apart) zoom(distance / apart, (one.x + other.x) / 2, (one.y + other.y) / 2);
            apart = distance;
            return;
        }
        way += Math.hypot(now.x - before.x, now.y - before.y);
        if (way >= CLICK_PX) pan(before.x - now.x, before.y - now.y);
    });
    const end = (/** @type {PointerEvent} */ event) => {
        const place = pointers.get(event.pointerId);
        pointers.delete(event.pointerId);
        const address = place && event.type === "pointerup" && way < CLICK_PX ? addressAtScreen(place.x, place.y) : -1;
        if (address >= 0) selectByte(address);
    };
    map.addEventListener("pointerup", end);
    map.addEventListener("pointercancel", end);
    map.addEventListener("dblclick", (/** @type {MouseEvent} */ event) => {
        const box = map.getBoundingClientRect();
        zoom(4, event.clientX - box.left, event.clientY - box.top);
    });
    map.addEventListener(
        "wheel",
        (/** @type {WheelEvent} */ event) => {
            const {x, y} = at(event);
            event.preventDefault();
            zoom(Math.exp(-event.deltaY * (event.deltaMode ? 0.05 : 0.002)), x, y);
        },
        {passive: false},
    );
}

/* ---- startup and updates ---- */

/** Applies a colour theme. @param {string} theme */
function setTheme(theme) {
    const dark = theme ? theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
    document.documentElement.toggleAttribute("data-dark", dark);
}

/** Shows all current problems in the banner. An error from a user's action stays until it is dismissed. */
function drawProblems() {
    const messages = new Set(grid.problems.values()),
        is_stale = grid.last_sample_ms > 0 && !isLive();
    if (is_stale)
        messages.add(
            `${grid.problems.has("seconds") ? "" : "No updates arrive. "}Shown is what was known at ${dateTime(grid.last_sample_ms)}.`,
        );
    $("banner").hidden = messages.size === 0;
    $("dismiss").hidden = !grid.problems.has("action");
    setText($("problem"), messages.size ? `▲ ${[...messages].join(" ")}` : "");
}

/** Redraws the page after a state change. @param {string} what the event name, as passed to listeners */
function update(what) {
    if (what === "regions") {
        suggestNames();
        drawCrumbs();
    }
    if (what === "nodes") {
        resize();
        drawCrumbs();
    }
    if (what === "moment") {
        memory.pages.clear();
        drawActions();
        recolour();
        mapCallbacks.moved();
        rebuildPanel();
    }
    drawPanel();
    drawProblems();
    if (what !== "tick" || !isLive()) redraw();
}

/** Retries until `mcomp web` responds. */
async function connect() {
    for (;;) {
        try {
            await loadGridInfo();
            setProblem("connect", "");
            return;
        } catch (error) {
            setProblem("connect", errorText(error));
        } finally {
            drawProblems();
        }
        await sleep(RECONNECT_MS);
    }
}

async function main() {
    setTheme(localStorage.getItem("theme") ?? "");
    initToken();
    await connect();
    document.title = `${escapeText(grid.name, 60)} · mcomp`;
    $("grid").textContent = escapeText(grid.name, 60);
    $("rights").textContent = grid.write ? "may write" : "read-only page";
    $("rights").title = grid.write ? "" : "mcomp web --write lets the page change something";
    $("modes").append(
        ...Object.entries(MODES).map(([by, name]) => {
            const button = el(
                "button",
                {
                    type: "button",
                    role: "radio",
                    onclick: () => {
                        colourBy(by);
                    },
                },
                name,
            );
            button.dataset.by = by;
            return button;
        }),
    );
    listen(update);
    memory.changed = () => {
        redraw();
        if (shown.tab === "bytes") drawPanel();
    };
    initMap();
    colourBy("time");
    initPanel();
    initPointer();
    pollGrid();
    pollHealth();
    pollMemory();
    initTimeline();
    initSnapshots();
    timelineCallbacks.compared = () => {
        navigation.select(null);
    };
    $("map").addEventListener("keydown", onKey);
    document.addEventListener("keydown", (event) => {
        if (event.key === "/" && !(event.target instanceof HTMLInputElement)) {
            event.preventDefault();
            $("search").focus();
        }
    });
    initLocation();
    $("in").onclick = () => {
        zoom(2);
    };
    $("out").onclick = () => {
        zoom(0.5);
    };
    $("all").onclick = showAll;
    $("dismiss").onclick = () => {
        setProblem("action", "");
    };
    $("theme").onclick = () => {
        const theme = document.documentElement.hasAttribute("data-dark") ? "light" : "dark";
        localStorage.setItem("theme", theme);
        setTheme(theme);
        recolour();
        drawLegend();
        drawTime();
        rebuildPanel();
    };
    $("hover").textContent = ADVICE;
    $("say").textContent =
        `${escapeText(grid.name)}: ${plural(grid.nodes, "node")}, ${bytes(grid.total)}, from ${hex(0, grid.digits)}`;
}

initSearch(main());
