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
import {drawPanel, initPanel, openTab, rebuildPanel, shown} from "./panel.js";
import {$, bytes, createFilter, dateTime, el, hex, errorText, setText, escapeText} from "./text.js";
import {drawActions, initSnapshots} from "./snapshots.js";
import {drawTime, goTo, initTimeline, timelineCallbacks} from "./time.js";

const MODES = {time: "Last write", writes: "Writes", changed: "Changes"};
const TYPING_MS = 1200,
    CLICK_PX = 5,
    SUGGESTIONS = 50,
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

/** Creates one entry of the legend. @param {string} colour @param {string} text @param {string} [name] CSS class */
function swatch(colour, text, name = "") {
    const square = el("i", {className: "swatch"});
    square.style.background = colour;
    return el("span", {className: name}, square, text);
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
            swatch(
                "var(--lit)",
                grid.base ? "another one before" : grid.moment ? "something else now" : "just changed",
            ),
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

/* ---- search ---- */

const ADVICE = "Click for the bytes. Type an address to go there.";

/** @param {number} address */
function selectByte(address) {
    shown.address = address;
    openTab("bytes");
    $("say").textContent = describeAddress(address);
}

/** Shows why a search failed. @param {string} reason empty to clear the message */
function showSearchError(reason) {
    setProblem("action", reason);
}

/** Offers the first names that contain the search text. */
function suggestNames() {
    const matches = createFilter($("search").value),
        names = grid.regions
            .filter(matches)
            .slice(0, SUGGESTIONS)
            .map((region) => region.name),
        places = $("places");
    // update the options only if they changed, since that closes an open list
    if (places.drawn !== names.join()) places.replaceChildren(...names.map((value) => el("option", {value})));
    places.drawn = names.join();
}

/** Goes to an address, a time such as "@16:44", or a region whose name contains the text. @param {string} text */
function search(text) {
    const requested = text.trim(),
        number = /^(0x)?[0-9a-f]+$/i.test(requested) ? parseInt(requested, 16) : NaN;
    const region =
        grid.regions.find((one) => one.name === requested) ??
        (Number.isNaN(number) || !/^0x/i.test(requested) ? grid.regions.find(createFilter(requested)) : undefined);
    showSearchError("");
    if (!requested || (requested.startsWith("@") && goTo(requested.slice(1).trim()))) return;
    if (region) {
        shown.region = region;
        showRange(region.at, region.end);
        if (shown.tab === "bytes") selectByte(region.at);
        else openTab("data");
    } else if (number < grid.total) {
        showRange(number - (number % 256), number - (number % 256) + 256);
        selectByte(number);
    } else if (requested.startsWith("@")) {
        showSearchError("Write a time as @16:44:10 or @-5min. It must be in the past.");
    } else if (!grid.regions_ms) {
        showSearchError(
            grid.regions_problem ||
                `There is no region with ${escapeText(requested, 60)} so far: the list is still being loaded.`,
        );
    } else {
        showSearchError(
            `There is no region with ${escapeText(requested, 60)}${grid.quota ? " that you may see" : ""}, and no such address.`,
        );
    }
}

/* ---- keyboard ---- */

let typed = "",
    /** @type {any} */ typing = null;

/** Appends a digit to the address being typed, and zooms into the square that it selects. @param {string} digit */
function typeDigit(digit) {
    const digits_left = grid.digits - typed.length - 1,
        next = parseInt(`${typed}${digit}` || "0", 16) * 16 ** digits_left;
    if (next >= grid.total) return;
    typed += digit;
    const box = $("typed");
    box.hidden = false;
    box.textContent = `0x${typed}${"·".repeat(grid.digits - typed.length)}`;
    const size = Math.max(256, 16 ** digits_left),
        end = Math.min(grid.total, next + size);
    showRange(next, end);
    clearTimeout(typing);
    if (typed.length === grid.digits) {
        selectByte(next);
        typed = "";
    }
    typing = setTimeout(() => {
        typed = "";
        box.hidden = true;
    }, TYPING_MS);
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
    else if (event.key === "Enter" && centreAddress() >= 0) selectByte(centreAddress());
    else if (event.key === "m") {
        const names = Object.keys(MODES);
        colourBy(names[(names.indexOf(memory.requested.by) + 1) % names.length]);
    } else if (/^[0-9a-f]$/.test(event.key)) typeDigit(event.key);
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
        shown.region = null;
        openTab("data");
    };
    $("map").addEventListener("keydown", onKey);
    document.addEventListener("keydown", (event) => {
        if (event.key === "/" && !(event.target instanceof HTMLInputElement)) {
            event.preventDefault();
            $("search").focus();
        }
    });
    $("find").onsubmit = (/** @type {Event} */ event) => {
        event.preventDefault();
        search($("search").value);
    };
    $("search").oninput = suggestNames;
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
        `${escapeText(grid.name)}: ${grid.nodes} nodes, ${bytes(grid.total)}, from ${hex(0, grid.digits)}`;
}

void main();
