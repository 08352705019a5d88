// SPDX-License-Identifier: Apache-2.0
// Epochs keep an open region from accessing memory that has been reassigned to another region. Each request carries the
// epoch that its node had when the region was last verified in the directory. See "Epochs" in docs/internals/regions.md
// for the rules and why they suffice.

/** Region epochs, indexed by node number. */
export class Epochs {
    private readonly byNode: (bigint | undefined)[] = [];

    /** Returns the node's epoch, or undefined if it is unknown. */
    get(node: number): bigint | undefined {
        return this.byNode[node];
    }

    /** Stores an epoch that the node reported or that get() returned. A served snapshot reports 0. */
    set(node: number, epoch: bigint): void {
        this.byNode[node] = epoch;
    }

    /** Returns true if every epoch that is known here has the same value in `others`. */
    matches(others: Epochs): boolean {
        return this.byNode.every((epoch, node) => epoch === others.get(node));
    }

    /** Returns the epoch to send in a request to the node, or 0 for no check. */
    forRequest(node: number): bigint {
        return this.byNode[node] ?? 0n;
    }
}
