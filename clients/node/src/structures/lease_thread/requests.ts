// SPDX-License-Identifier: Apache-2.0
// Renews and releases leases from the lease thread, and follows queues that have grown or moved.
import {create, type MessageInitShape} from "@bufbuild/protobuf";
import {toEndpoint} from "../../base/config.js";
import {ItemsSchema, Status, type StepSchema, TransactionResult_Outcome as Outcome} from "../../gen/mcomp_pb.js";
import {Directory, ENTRY_BYTES} from "../../regions/directory.js";
import type {Op, ResultKind, ResultOf} from "../../wire/frame.js";
import {parseStepResults} from "../../wire/steps.js";
import {type Send, withFailover} from "./connection.js";
import {type GridSettings, NEVER} from "./shared.js";
import {grids, groupByNode, type Lease, nodeOf, timeAfter} from "./state.js";

/** Sends the requests for the leases of one node. */
type Action = (leases: readonly Lease[], send: Send) => Promise<unknown>;

/** Sends a request and returns its result. Throws if it fails. */
async function call<Kind extends ResultKind>(send: Send, op: Op, kind: Kind): Promise<ResultOf<Kind>> {
    const {status, message, result} = await send(op);
    if (status !== Status.OK || result.case !== kind) throw new Error(message);
    return result.value as ResultOf<Kind>;
}

async function discoverAddedNodes(grid: GridSettings, send: Send): Promise<void> {
    const {addedNodes} = await call(send, {case: "status", value: {addedNodes: true}}, "nodeStatus");
    for (const [i, {address, secondAddress}] of addedNodes.entries())
        grid.nodes[grid.initialNodes + i] ??= [address, secondAddress].flatMap((text) => toEndpoint(text) ?? []);
}

/** Updates the lease from its queue's directory entry. Returns true if the queue's range has changed. If the entry
 *  belongs to another region by now, the node rejects the next step because of the queue's id. */
async function relocate(grid: GridSettings, lease: Lease, send: Send): Promise<boolean> {
    const {data} = await call(send, {case: "read", value: {address: lease.entry, length: BigInt(ENTRY_BYTES)}}, "read");
    const directory = new Directory(BigInt(grid.initialNodes) * grid.segmentSize, grid.segmentSize, 1);
    const entry = directory.decodeEntry(0, Buffer.from(data));
    if (!entry || (entry.address === lease.address && entry.length === lease.length)) return false;
    if (!grid.nodes[nodeOf(grid, entry.address)]) await discoverAddedNodes(grid, send);
    lease.address = entry.address;
    lease.length = entry.length;
    return true;
}

/** Runs an action for the leases of one node, and again for those that failed because their queue has changed. */
async function runOnNode(leases: readonly Lease[], action: Action): Promise<void> {
    const grid = grids.get(leases[0]!.grid)!;
    for (const lease of leases) lease.hasResult = false;
    await withFailover(grid, nodeOf(grid, leases[0]!.address), (send) => action(leases, send));
    const failed = leases.filter((lease) => lease.number && !lease.hasResult);
    if (failed.length === 0) return;
    const moved: Lease[] = [];
    await withFailover(grid, grid.initialNodes - 1, (send) =>
        Promise.all(failed.map(async (lease) => (await relocate(grid, lease, send)) && moved.push(lease))),
    );
    await runOnNodes(moved, action);
}

async function runOnNodes(leases: readonly Lease[], action: Action): Promise<void> {
    await Promise.all([...groupByNode(leases).values()].map((group) => runOnNode(group, action)));
}

/** Cancels a take that is in flight, or records its job if it has already executed. */
async function resolveTake(lease: Lease, send: Send): Promise<void> {
    if (lease.number || lease.isResolved) return;
    const {generation, sequence} = lease;
    const id = {session: Number(lease.session), lane: Number(lease.lane), generation, sequence};
    // Resolve alone would wait for the take, which came from another connection.
    await send({case: "decide", value: {id, commit: false}});
    const {outcome, answer} = await call(send, {case: "resolve", value: {id, wantAnswer: true}}, "transaction");
    const job = outcome === Outcome.COMMITTED ? parseStepResults(answer, 1)?.[0]?.jobs[0] : undefined;
    if (job) {
        lease.number = job.number;
        lease.token = job.token;
    }
    lease.isResolved = true;
}

/** Sends a step for the lease's job, if it has one. */
async function sendStep(lease: Lease, send: Send, step: MessageInitShape<typeof StepSchema>["step"]): Promise<void> {
    const part = {address: lease.address, length: lease.length, id: lease.partId};
    const items = create(ItemsSchema, {steps: [{part, step}]});
    lease.hasResult = !lease.number || (await send({case: "executeSteps", value: {items}})).status === Status.OK;
}

async function renewLease(lease: Lease, send: Send): Promise<void> {
    const next = timeAfter(lease.renewalMs);
    await resolveTake(lease, send);
    const {number, token} = lease;
    await sendStep(lease, send, {case: "jobKeep", value: {number, token, leaseMs: Number(lease.leaseMs)}});
    if (lease.hasResult) lease.next = number ? next : NEVER;
}

async function releaseLease(lease: Lease, send: Send, isClean: boolean): Promise<void> {
    const {number, token} = lease;
    if (lease.isDone) {
        await sendStep(lease, send, {case: "jobDone", value: {number, token}});
    } else if (isClean || lease.isResolved) {
        await sendStep(lease, send, {case: "jobRetry", value: {number, token, unused: true}});
    } else {
        lease.hasResult = true;
    }
}

/** Renews leases, and sets the time of their next renewal if that succeeds. */
export function renew(leases: readonly Lease[]): Promise<void> {
    return runOnNodes(leases, (group, send) => Promise.all(group.map((lease) => renewLease(lease, send))));
}

/** Releases the leases of a process that exits. After a crash, its jobs are left to expire, so the attempts count. */
export function release(leases: readonly Lease[], isClean: boolean): Promise<void> {
    return runOnNodes(leases, async (group, send) => {
        // Cancel the takes first, or they would get the released jobs.
        await Promise.all(group.map((lease) => resolveTake(lease, send)));
        await Promise.all(group.map((lease) => releaseLease(lease, send, isClean)));
    });
}
