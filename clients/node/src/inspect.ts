// SPDX-License-Identifier: Apache-2.0
// What console.log() shows of an object: what its user knows of it, in a line, not all that it consists of.
import {inspect, type InspectOptions} from "node:util";
import {Lock} from "./data/locks.js";
import {Transaction} from "./data/transaction.js";
import {Watch} from "./data/watch.js";
import {Grid} from "./grid.js";
import {Region} from "./regions/region.js";
import {SnapshotFile} from "./snapshots/snapshot.js";
import {Dictionary, Limiter} from "./structures/dictionary.js";
import {Queue} from "./structures/jobs.js";

function show<Kind extends object>(Class: {readonly prototype: Kind; readonly name: string}, known: (one: Kind) => object): void {
    const value = function (this: Kind, _depth: number, options: InspectOptions) {
        return this === Class.prototype ? Class.name : `${Class.name} ${inspect(known(this), {...options, breakLength: Infinity})}`;
    };
    Object.defineProperty(Class.prototype, inspect.custom, {value, configurable: true, writable: true});
}

show(Grid, ({config: {grid, nodes}, size}) => ({name: grid, nodes: nodes.length, size}));
show(Region, ({info: {name, address, length}}) => ({name, address, length}));
show(Lock, ({name, address, shared, isHeld}) => ({name, address, shared, isHeld}));
show(SnapshotFile, ({header: {grid, round}, size}) => ({grid, round, size}));
show(Dictionary, (one) => ({name: one["place"].name}));
show(Limiter, (one) => ({name: one["entries"].name}));
show(Queue, (one) => ({name: one["steps"].name}));
show(Transaction, (one) => Object.fromEntries(Object.entries(one["items"]).map(([kind, items]) => [kind, items.length])));
show(Watch, (one) => ({address: one["address"], length: one["copy"].length}));
