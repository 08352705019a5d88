// SPDX-License-Identifier: Apache-2.0
/** What the view of a table has in addition to that of an array: its options, and fields for an id and a column. */
import {fetchJson} from "./grid.js";
import {el, escapeText, exact, formatId, setText} from "./text.js";

const TEXT_ID_BYTES = 1000; // TABLE_TEXT_BYTES_MAX in table.h
const GROUPED_DIGITS = /^-?\d{1,3}([,. '_]\d{3})+$/;

/** Describes a table's options with the names that Python has for them. @param {any} options */
function describeOptions({width, dtype, ids, optimizer, lr, eps, betas, scale, seed, track_idle}) {
    const settings = [
        optimizer !== "none" && `lr ${lr}`,
        /adagrad|adam/.test(optimizer) && `eps ${eps}`,
        optimizer === "adam" && `betas (${betas.join(", ")})`,
    ].filter(Boolean);
    return [
        `rows of ${exact(width)} × ${dtype}`,
        `ids ${ids}`,
        [`optimizer ${optimizer}`, ...settings].join(", "),
        `scale ${scale}`,
        `seed ${seed}`,
        ...(track_idle ? ["track_idle"] : []),
    ].join(" · ");
}

/** Returns the digits of a typed integer, or null if it is none. @param {string} text */
function parseInteger(text) {
    const trimmed = text.trim();
    return GROUPED_DIGITS.test(trimmed) ? trimmed.replace(/[^-\d]/g, "") : /^-?\d+$/.test(trimmed) ? trimmed : null;
}

/** Returns why no table with this type of ids can have the id, or "". @param {string} id @param {string} type */
function checkId(id, type) {
    if (type === "str")
        return new globalThis.TextEncoder().encode(id).length > TEXT_ID_BYTES
            ? `An id has at most ${exact(TEXT_ID_BYTES)} bytes.`
            : "";
    const digits = parseInteger(id),
        least = type === "int64" ? -(2n ** 63n) : 0n,
        most = least + 2n ** 64n - 1n;
    if (digits === null) return `The ids of this table are integers (${type}).`;
    return BigInt(digits) < least || BigInt(digits) > most
        ? `The ids of this table are from ${least} to ${most} (${type}).`
        : "";
}

/** Creates the controls. They report each choice as an index, in the syntax of `mcomp table show`.
 *  @param {Record<string, string>} params select the table
 *  @param {(index: string, is_typing: boolean) => void} go */
export function createTableControls(params, go) {
    const [id_field, column_field] = ["Id", "Column"].map((label) =>
        el("input", {
            className: "search",
            placeholder: label === "Id" ? "Start at an id" : label,
            ariaLabel: label,
            autocomplete: "off",
            autocapitalize: "off",
            spellcheck: false,
            disabled: true,
        }),
    );
    const about = el("p", {className: "about"}),
        next = el("button", {type: "button", className: "do", hidden: true}, "Go to the next stored id");
    let id_type = "",
        id = "", // differs from the field's text if it has control characters, which a field cannot hold
        /** @type {string | null} */ typed_index = null;
    const toIndex = (/** @type {string} */ text) => {
        const first = text ? (id_type !== "str" && parseInteger(text)) || JSON.stringify(text) : "",
            column = column_field.value.trim();
        return column ? `${first || ":"}, ${parseInteger(column) ?? JSON.stringify(column)}` : first;
    };
    column_field.oninput = () => go((typed_index = toIndex(id)), true);
    id_field.oninput = () => go((typed_index = toIndex((id = id_field.value))), true);
    return {
        about,
        nodes: [el("div", {className: "start"}, id_field, column_field)],
        next: el("p", {}, next),
        /** Fetches the options, unless they are known. They never change. */
        load: async () => {
            if (id_type) return;
            const {items} = await fetchJson("table-options", params);
            if (items.missing) return;
            id_type = items.ids;
            setText(about, describeOptions(items));
            id_field.disabled = column_field.disabled = false;
        },
        /** Updates the controls for a page of elements. Returns why it has no rows, or "".
         *  @param {string} index @param {any} page */
        update: (index, page) => {
            if (index !== typed_index) {
                typed_index = null;
                id = page.start_id ?? "";
                id_field.value = escapeText(id, Infinity);
                column_field.value = page.column || "";
            }
            next.hidden = !page.next_id;
            next.onclick = () => go(toIndex(page.next_id), false);
            if (page.rows || !page.problem) return "";
            if (!page.start_id) return (id && checkId(id, id_type)) || page.problem;
            const advice = id.includes("\\u")
                ? ' For control characters, search for NAME["a\\u000ab"] at the top.'
                : "";
            return `The id ${formatId(page.start_id, id_type)} is not stored.${advice}`;
        },
    };
}
