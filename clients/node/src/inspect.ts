// SPDX-License-Identifier: Apache-2.0
// Custom console.log() output for the public classes: one line with the fields that matter to a user, and no internals.
import {inspect, type InspectOptions} from "node:util";
import {Lock} from "./data/locks.js";
import {Transaction} from "./data/transaction.js";
import {Watch} from "./data/watch.js";
import {Grid} from "./grid.js";
import {Region} from "./regions/region.js";
import {SnapshotFile} from "./snapshots/snapshot.js";
import {Dictionary, Limiter} from "./structures/dictionary.js";
import {Queue} from "./structures/jobs.js";
import {Worker} from "./structures/worker.js";

function defineInspect<Kind extends object>(
    Class: {readonly prototype: Kind; readonly name: string},
    summarize: (instance: Kind) => object,
): void {
    const value = function (this: Kind, _depth: number, options: InspectOptions) {
        return this === Class.prototype
            ? Class.name
            : `${Class.name} ${inspect(summarize(this), {...options, breakLength: Infinity})}`;
    };
    Object.defineProperty(Class.prototype, inspect.custom, {value, configurable: true, writable: true});
}

defineInspect(Grid, ({config: {grid, nodes}, size}) => ({name: grid, nodes: nodes.length, size}));
defineInspect(Region, ({info: {name, address, length}}) => ({name, address, length}));
defineInspect(Lock, ({name, address, shared, isHeld}) => ({name, address, shared, isHeld}));
defineInspect(SnapshotFile, ({header: {grid, round}, size}) => ({grid, round, size}));
defineInspect(Dictionary, (instance) => ({name: instance["store"].name}));
defineInspect(Limiter, (instance) => ({name: instance["entries"].name}));
defineInspect(Queue, (instance) => ({name: instance["store"].name}));
defineInspect(Worker, (instance) => ({queues: instance["stores"].map(({name}) => name)}));
defineInspect(Transaction, (instance) =>
    Object.fromEntries(Object.entries(instance["items"]).map(([kind, items]) => [kind, items.length])),
);
defineInspect(Watch, (instance) => ({address: instance["address"], length: instance["copy"].length}));
