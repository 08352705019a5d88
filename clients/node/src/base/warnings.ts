// SPDX-License-Identifier: Apache-2.0
// Process warnings about requests that have no effect, or not the intended one.

const WARNINGS_MAX = 1000; // texts may contain names from a program's data, so their number is unbounded
/** The texts of the warnings so far. */
export const emitted = new Set<string>();

/** Emits a process warning, unless the same one was emitted before. */
export function warnOnce(text: string): void {
    if (emitted.has(text) || emitted.size === WARNINGS_MAX) return;
    emitted.add(text);
    process.emitWarning(`mcomp: ${text}`);
}
