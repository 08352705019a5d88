// SPDX-License-Identifier: Apache-2.0
// The lists of what is under way, beside those of the language; and the turns that transactions take.
import assert from "node:assert/strict";
import {test} from "node:test";
import {type Timed, TimedList} from "../src/base/clock.js";
import {hold, letGo, now} from "../src/base/context.js";
import {List, type Listed, Numbered} from "../src/base/lists.js";
import type {Share} from "../src/txn/plan.js";
import {LineLocks, LockRequest} from "../src/txn/line_locks.js";

class Item implements Listed<Item> {
    next: Item | undefined;
    previous: Item | undefined;
    id = 0;
}

/** 0 to below - 1, the same in each run. */
function random(below: number, state = {seed: 1}): () => number {
    return () => (state.seed = state.seed * 48271 % 0x7fffffff) % below;
}

test("a list is as an array", () => {
    const list = new List<Item>(), next = random(9);
    let array: Item[] = [];
    for (let i = 0; i < 2000; i++) {
        const place = next(), item = array[place];
        if (item) {
            list.remove(item);
            list.remove(item); // once is enough
            array = array.filter((one) => one !== item);
            assert.ok(!list.has(item));
        } else {
            const added = new Item(), inFront = place % 2 === 0;
            list.add(added, inFront);
            array = inFront ? [added, ...array] : [...array, added];
            assert.ok(list.has(added));
        }
        assert.ok(list.first === array[0] && list.all().every((one, at) => one === array[at]) && list.all().length === array.length);
    }
});

test("one timer wakes all that are still there, each once, and not before its time", async () => {
    interface Waiting extends Timed<Waiting> {
        readonly number: number;
    }
    const list = new TimedList<Waiting>(), start = now(), woken: number[] = [];
    hold(); // as calls do
    await new Promise<void>((resolve) => {
        const add = (number: number, wakeAt: number) => {
            const item: Waiting = {number, wakeAt, wake: () => {
                assert.ok(now() >= wakeAt);
                woken.push(number);
                if (number === 3)
                    add(4, now());
                else if (number === 4)
                    resolve();
            }};
            list.add(item);
            list.wakeBy(wakeAt);
            return item;
        };
        add(3, start + 30);
        add(0, Infinity);
        const gone = add(1, start + 1);
        add(2, start + 20);
        list.remove(gone);
    });
    letGo();
    list.stop();
    assert.deepEqual(woken.sort(), [2, 3, 4]); // late ones together, in any order
});

test("numbers are found as in a Map, and none is given twice", () => {
    const numbered = new Numbered<Item>(1), map = new Map<number, Item>(), old = new Item(), next = random(300);
    numbered.add(old); // its place is taken all the time
    assert.equal(old.id, 2);
    map.set(2, old);
    for (let i = 0, last = 2; i < 20000; i++) {
        if (map.size <= next()) {
            const item = new Item();
            numbered.add(item);
            assert.ok(item.id > last);
            last = item.id;
            map.set(last, item);
        } else {
            const item = [...map.values()][1 + next() % (map.size - 1)];
            if (!item)
                continue;
            numbered.remove(item);
            map.delete(item.id);
            assert.equal(numbered.get(item.id), undefined);
        }
        assert.equal(numbered.size, map.size);
    }
    assert.deepEqual(numbered.all().map((item) => item.id), [...map.keys()]);
    assert.ok([...map].every(([id, item]) => numbered.get(id) === item));
});

/** A place at these lines of 64 bytes. */
function placeAt(reads: readonly number[], writes: readonly number[], enter: () => void): LockRequest {
    const ranges = (lines: readonly number[]) => lines.map((line) => ({address: BigInt(64 * line), length: 8}));
    return new LockRequest([{compares: [], reads: ranges(reads), writes: ranges(writes), adds: [], touched: []} as unknown as Share], enter);
}

test("it is one's turn when nobody is before him who wants the same, unless both only read", () => {
    const turns = new LineLocks(), next = random(12);
    let line: {place: LockRequest; wants: number[]; isEntered: boolean}[] = [];
    for (let i = 0; i < 3000; i++) {
        const one = line[next()];
        if (one) {
            line = line.filter((other) => other !== one); // who leaves may not have had his turn
            turns.release(one.place);
        } else {
            const wants = [next() % 3, next() % 3, next() % 3];
            const [none, readers, writers] = [0, 1, 2].map((kind) => [0, 1, 2].filter((at) => wants[at] === kind));
            if (none!.length === 3)
                continue;
            const added = {wants, isEntered: false, place: placeAt(readers!, writers!, () => { added.isEntered = true; })};
            line.push(added);
            turns.acquire(added.place);
        }
        for (const [at, {wants, isEntered}] of line.entries())
            assert.equal(isEntered, !line.slice(0, at).some((before) => before.wants.some((want, k) => want * wants[k]! > 1)), `step ${i}`);
    }
    line.forEach(({place}) => turns.release(place));
});

test("thousands leave as soon as it is their turn", () => {
    const turns = new LineLocks(), order: number[] = [], first = placeAt([], [0], () => {}), count = 20000;
    turns.acquire(first);
    for (let i = 0; i < count; i++) {
        const place = placeAt([], [0], () => {
            order.push(i);
            turns.release(place);
        });
        turns.acquire(place);
    }
    turns.release(first);
    assert.ok(order.length === count && order.every((one, i) => one === i));
});

test("it is nobody's turn who has left when others were told that it is theirs", () => {
    const turns = new LineLocks(), first = placeAt([], [0], () => {}), second = placeAt([0], [], () => turns.release(third));
    const third = placeAt([0], [], assert.fail);
    [first, second, third].forEach((place) => turns.acquire(place));
    turns.release(first);
    turns.release(second);
});
