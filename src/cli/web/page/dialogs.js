// SPDX-License-Identifier: Apache-2.0
/** Dialogs that show a long value, or ask for confirmation. */
import {el, errorText, escapeText} from "./text.js";

/** Opens a modal dialog, which removes itself when it is closed.
 *  @param {Record<string, string>} props @param {any[]} contents
 *  @param {string} close_label @param {any} [other_button] also closes the dialog */
function openDialog(props, contents, close_label, other_button) {
    const close = el("button", {type: "button", className: "do", autofocus: true}, close_label),
        dialog = el("dialog", props, contents, el("div", {className: "answers"}, close, other_button));
    for (const button of [close, other_button]) button?.addEventListener("click", () => dialog.close());
    dialog.onclose = () => dialog.remove();
    document.body.append(dialog);
    dialog.showModal();
}

/** Closes the open dialogs, except one that would also ignore the Escape key. */
export function closeDialogs() {
    for (const dialog of document.querySelectorAll("dialog")) {
        if (dialog.dispatchEvent(new globalThis.Event("cancel", {cancelable: true}))) dialog.close();
    }
}

/** Creates a block of text that keeps its line breaks. @param {string} text */
export const textBlock = (text) =>
    el(
        "pre",
        {tabIndex: 0},
        text
            .split("\n")
            .map((line) => escapeText(line, Infinity))
            .join("\n"),
    );

/** Shows a value that is still to be fetched.
 *  @param {string} title
 *  @param {(heading: any) => Promise<any[]>} load returns the dialog's contents, and may change its heading */
export function showValue(title, load) {
    const heading = el("h2", {}, title),
        placeholder = textBlock("…");
    openDialog({className: "large", ariaLabel: "Value"}, [heading, placeholder], "Close");
    load(heading).then(
        (nodes) => placeholder.replaceWith(...nodes),
        (error) => placeholder.replaceWith(el("p", {className: "notice", role: "alert"}, `▲ ${errorText(error)}`)),
    );
}

/** Asks for confirmation, then calls `act`.
 *  @param {string} question
 *  @param {string} effect
 *  @param {string} label of the button
 *  @param {() => void} act */
export function confirmChange(question, effect, label, act) {
    const button = el("button", {type: "button", className: "do danger", onclick: () => act()}, label);
    openDialog({ariaLabel: label}, [el("h2", {}, question), el("p", {}, effect)], "Cancel", button);
}
