// SPDX-License-Identifier: Apache-2.0
// How a plug-in gets its dictionary, also if the grid is down when the program starts.
import {describe} from "../base/arguments.js";
import {hasStatus, McompError} from "../base/errors.js";
import type {Dictionary} from "../index.js";

/** A dictionary, a promise of one, or a function that opens one. Only a function can be retried after a failure. */
export type DictionarySource = Dictionary | Promise<Dictionary> | (() => Dictionary | Promise<Dictionary>);

/** Returns true if a node could not be reached, or did not respond in time. */
export function isUnreachable(error: unknown): error is McompError {
    return hasStatus(error, "UNAVAILABLE") || hasStatus(error, "DEADLINE_EXCEEDED");
}

function rethrowWithRemedy(cause: unknown): never {
    if (!isUnreachable(cause)) throw cause;
    throw new McompError({
        status: cause.status,
        cause,
        text: `${cause.message}; the store cannot retry a promise: give it a function, as in () => Grid.open().then(...)`,
    });
}

function checkDictionary(dictionary: Dictionary): Dictionary {
    if (typeof dictionary?.get !== "function")
        throw new TypeError(`the dictionary is ${describe(dictionary)}: pass what grid.dict() or grid.cache() returns`);
    return dictionary;
}

/** Starts opening the dictionary. Returns a function that waits for it, and starts over if the last attempt failed. */
export function openSource(source: DictionarySource): () => Promise<Dictionary> {
    const open = async () =>
        checkDictionary(
            await (typeof source === "function" ? source() : Promise.resolve(source).catch(rethrowWithRemedy)),
        );
    let opening: Promise<Dictionary> | undefined;
    const get = () => {
        if (!opening) {
            opening = open();
            opening.catch(() => (opening = undefined));
        }
        return opening;
    };
    // No call may be waiting for this attempt, so report its failure.
    get().catch((error: unknown) =>
        process.emitWarning(`mcomp: the store cannot open its dictionary: ${String(error)}`),
    );
    return get;
}
