// SPDX-License-Identifier: Apache-2.0
// Where the server processes of a node listen. All connections of a grid share what is known of that.
import {lookup} from "node:dns/promises";
import type {Endpoint, GridConfig} from "../base/config.js";

/** One process, or two if the node's bytes have two copies. Then either may serve the node, and the other one refuses. */
export class Places {
    all: readonly Endpoint[];
    /** Which one does, as far as we know. */
    serving = 0;
    /** What the names stood for at the last look-up. */
    private readonly found: (readonly string[] | undefined)[] = [];
    /** Nobody was there at the last attempt. */
    private readonly away: boolean[] = [];

    constructor(config: GridConfig, node: number) {
        const second = config.secondAddresses?.[node];
        this.all = [config.nodes[node]!, ...(second ? [second] : [])];
    }

    get isPair(): boolean {
        return this.all.length > 1;
    }

    /** Addresses to try. With two processes a name is not looked up again as long as one of them is there: a name server may be away together with the
     *  other. */
    async lookUp(which: number): Promise<readonly string[]> {
        const known = this.isPair ? this.found[which] : undefined;
        if (known && !this.all.every((_, i) => this.away[i]))
            return known;
        try {
            return (this.found[which] = (await lookup(this.all[which]!.host, {all: true})).map((one) => one.address));
        } catch (error) {
            if (known)
                return known;
            this.away[which] = true;
            throw error;
        }
    }

    /** An attempt to connect has ended. */
    note(which: number, isThere: boolean): void {
        this.away[which] = !isThere;
    }
}
