// SPDX-License-Identifier: Apache-2.0
// Entry point of the lease thread. build.mjs bundles it into the string that ../lease_thread.ts runs.
import {parentPort} from "node:worker_threads";
import {mainTime, synchronize} from "./clock.js";
import {type Message, NEVER} from "./shared.js";
import {findDue, grids, groupByNode, tables, timeAfter} from "./state.js";

const CHECK_MS = 100;
const RETRY_MS = 1000n;

const busyNodes = new Set<string>(); // nodes with renewals in flight

// In most programs the thread never sends a request, so the codec and TLS are initialized on first use.
const loadRequests = () => import("./requests.js");

function renewDue(): void {
    for (const [node, leases] of groupByNode(findDue(mainTime()))) {
        if (busyNodes.has(node)) continue;
        busyNodes.add(node);
        for (const lease of leases) lease.next = timeAfter(lease.renewalMs < RETRY_MS ? lease.renewalMs : RETRY_MS);
        void loadRequests()
            .then(({renew}) => renew(leases))
            .finally(() => busyNodes.delete(node));
    }
}

async function handleMessage(message: Message & {sentAt: bigint}): Promise<void> {
    synchronize(message.sentAt);
    switch (message.kind) {
        case "clock":
            break;
        case "preload":
            await loadRequests();
            break;
        case "addSlots":
            tables.push(message.table);
            break;
        case "setGrid": {
            const {id, grid} = message;
            const discoveredHere = grids.get(id)?.nodes.slice(grid.nodes.length) ?? [];
            grid.nodes.push(...discoveredHere);
            grids.set(id, grid);
            break;
        }
        case "removeGrid":
            grids.delete(message.id);
            break;
        case "exit": {
            const {release} = await loadRequests();
            await release(findDue(NEVER), message.isClean);
            Atomics.store(message.finished, 0, 1);
            Atomics.notify(message.finished, 0);
        }
    }
}

setInterval(renewDue, CHECK_MS);
parentPort!.on("message", handleMessage);
parentPort!.postMessage("started");
