// SPDX-License-Identifier: Apache-2.0
/** The map's palettes. Lightness changes monotonically along each ramp, so the scale is readable with any colour vision
 *  deficiency. */

const RAMP = {
    light: ["#d6e8b2", "#a9d7b6", "#67bbbd", "#379bc0", "#2d70b0", "#294b95", "#222c70"],
    dark: ["#20405f", "#22597a", "#2b7588", "#4a9290", "#7caf86", "#b8c878", "#f7dd72"],
};
const KINDS = {
    light: {text: "#2c8fbb", number: "#e3b436", other: "#5a3f86"},
    dark: {text: "#3b86b8", number: "#e0b83a", other: "#cdbcf0"},
};

/* Cell shades from the server: an intensity from 0 to SHADE_MAX, or one of the special values. */
export const SHADE_MAX = 239,
    OUTSIDE = 253,
    NEVER = 254,
    UNKNOWN = 255;

/** Parses a colour of the form "#rrggbb". @param {string} text */
const rgb = (text) => [1, 3, 5].map((i) => parseInt(text.slice(i, i + 2), 16));
/** Blends two colours. @param {number[]} a @param {number[]} b @param {number} share weight of b, from 0 to 1 */
const mix = (a, b, share) => a.map((value, i) => Math.round(value + (b[i] - value) * share));
/** Packs an RGB colour into an opaque canvas pixel. @param {number[]} colour */
const pack = ([red, green, blue]) => ((255 << 24) | (blue << 16) | (green << 8) | red) >>> 0;

/** @typedef {{shade: Uint32Array, free: number, surface: number, edge: number, hatch: number, lit: number, zero:
 *  number, text: number, number: number,
 *             other: number, css: Record<string, string>, ramp: string[], kinds: Record<string, string>}} Colours */

/** Builds the palette from the current theme's CSS variables. @returns {Colours} */
export function readColours() {
    const dark = document.documentElement.hasAttribute("data-dark"),
        style = getComputedStyle(document.documentElement);
    /** @type {Record<string, string>} */
    const css = {};
    for (const name of [
        "surface",
        "raised",
        "ink",
        "muted",
        "line",
        "strong",
        "accent",
        "never",
        "lit",
        "lit-ink",
        "bad",
        "sans",
        "mono",
    ])
        css[name] = style.getPropertyValue(`--${name}`).trim();
    const stops = RAMP[dark ? "dark" : "light"].map(rgb),
        kinds = KINDS[dark ? "dark" : "light"],
        surface = rgb(css.surface),
        never = rgb(css.never);
    const ramp = Array.from({length: SHADE_MAX + 1}, (_, i) => {
        const at = (i / SHADE_MAX) * (stops.length - 1),
            stop = Math.min(stops.length - 2, Math.floor(at));
        return mix(stops[stop], stops[stop + 1], at - stop);
    });
    const shade = new Uint32Array(256).fill(pack(surface));
    ramp.forEach((colour, i) => {
        shade[i] = pack(colour);
    });
    shade[NEVER] = shade[UNKNOWN] = pack(never);
    return {
        shade,
        css,
        surface: pack(surface),
        free: pack(mix(surface, never, 0.45)),
        edge: pack(mix(surface, rgb(css.ink), 0.8)),
        hatch: pack(mix(never, rgb(css.muted), 0.6)),
        lit: pack(rgb(css.lit)),
        zero: pack(never),
        text: pack(mix(surface, rgb(kinds.text), 0.42)),
        number: pack(mix(surface, rgb(kinds.number), 0.42)),
        other: pack(mix(surface, rgb(kinds.other), 0.42)),
        ramp: ramp.map((colour) => `rgb(${colour})`),
        kinds: Object.fromEntries(
            Object.entries(kinds).map(([name, colour]) => [name, `rgb(${mix(surface, rgb(colour), 0.42)})`]),
        ),
    };
}
