// SPDX-License-Identifier: Apache-2.0
// Refuses to load in an outdated Node.js. npm only warns about that, and calls would fail later without a clear cause.

const MAJOR_MIN = 26;

/** False in Bun and Deno, which imitate Node.js and report one of its versions. */
export const IS_NODE = !process.versions["bun"] && !process.versions["deno"];

if (IS_NODE && parseInt(process.versions.node) < MAJOR_MIN)
    throw new Error(`mcomp needs Node.js ${MAJOR_MIN} or later, but this is ${process.versions.node}: upgrade Node.js`);
