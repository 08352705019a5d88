// SPDX-License-Identifier: Apache-2.0
/** The button that restores one region, or the reason why it cannot be restored. */
import {fetchJson, grid} from "./grid.js";
import {confirmRestore} from "./snapshots.js";
import {READ_ONLY, baseName, el, escapeText, momentTime} from "./text.js";

/** @param {any} region */
const layoutOf = ({type_name, shape, length_str}) => JSON.stringify([type_name, shape, length_str]);

/** Returns why `mcomp snapshot restore` would refuse the region, or "".
 *  @param {import("./grid.js").Moment} moment @param {string} name */
async function findObstacle(moment, name) {
    const [then, now] = await Promise.all(
        [{at: moment.file}, {}].map(async (values) => {
            const {regions} = (await fetchJson("regions", /** @type {any} */ (values), true)).items;
            return regions.find((/** @type {any} */ region) => region.name === name);
        }),
    );
    if (!then) return "it did not exist then";
    if (then.suspect && then.id !== now?.id) return "it was suspect then";
    if (now?.suspect) return "it is suspect now, so drop it first";
    const grows = then.structure && now?.structure;
    if (grows && (then.structure.kind === "table") !== (now.structure.kind === "table"))
        return "it is of another kind now, so drop it first";
    const holds_bytes = then.type_name || !/^(dict|jobs|log)\//.test(name);
    return now && holds_bytes && layoutOf(then) !== layoutOf(now)
        ? "it has another size, type or shape now, so drop it first"
        : "";
}

/** Creates the button that restores the region to the shown moment, or to the earlier one of a comparison. Returns null
 *  in the live view.
 *  @param {string} part the region's name, or that of one of its parts */
export function createRestoreButton(part) {
    const moment = grid.base ?? grid.moment,
        name = baseName(part),
        node = el("p");
    if (!moment) return null;
    const button = el(
        "button",
        {
            className: "do",
            type: "button",
            disabled: !grid.write,
            title: grid.write ? "" : READ_ONLY,
            onclick: () => confirmRestore(moment, name),
        },
        `Bring it back as it was at ${momentTime(moment)}`,
    );
    // If the regions cannot be listed, the restore itself reports what is wrong.
    void findObstacle(moment, name)
        .catch(() => "")
        .then((obstacle) => {
            const text = `${escapeText(name)} cannot be restored as it was at ${momentTime(moment)}: ${obstacle}.`;
            node.append(obstacle ? el("span", {className: "muted"}, text) : button);
        });
    return node;
}
