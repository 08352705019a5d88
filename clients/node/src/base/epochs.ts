// SPDX-License-Identifier: Apache-2.0
// No region that was opened uses bytes that belong to another one by now: requests for it carry the epochs that the nodes had when the directory was seen to
// have it. docs/regions.md, section Epochs, has the rules, and why they are enough.

const OLD_NODE = 1n; // it refuses nothing

/** Of some nodes, by their numbers. */
export class Epochs {
    private readonly known: (bigint | undefined)[] = [];

    /** undefined: not known. */
    get(node: number): bigint | undefined {
        return this.known[node];
    }

    /** What the node tells, or what get() gave. */
    set(node: number, told: bigint): void {
        this.known[node] = told || OLD_NODE;
    }

    /** The others have the same for each node that is known here. */
    agreesWith(others: Epochs): boolean {
        return this.known.every((epoch, node) => epoch === others.get(node));
    }

    /** For a request. */
    of(node: number): bigint {
        const epoch = this.known[node] ?? 0n;
        return epoch === OLD_NODE ? 0n : epoch;
    }
}
