// SPDX-License-Identifier: Apache-2.0
// What is under way, by the hundred thousand a second. A Set or a Map would do, but each of them leaves a table behind whenever it is full, and one that has
// become old keeps alive what was in it: to collect that took more time than all the rest of a short call.

/** The array with one more item, which may be a new array: push() gives an empty one room for 17 items, and most of these never have more than one. */
export function append<Item>(items: Item[], item: Item): Item[] {
    if (items.length === 0)
        return [item];
    items.push(item);
    return items;
}

/** What a list holds: it is in one at a time. */
export interface Listed<Item> {
    next?: Item | undefined;
    previous?: Item | undefined;
}

export class List<Item extends Listed<Item>> {
    first: Item | undefined;
    private last: Item | undefined;

    /** Behind all others, or in front of them. */
    add(item: Item, inFront = false): void {
        const before = inFront ? undefined : this.last, after = inFront ? this.first : undefined;
        this.join(before, item);
        this.join(item, after);
    }

    has(item: Item): boolean {
        return item === this.first || item.previous !== undefined;
    }

    /** Nothing happens if it is not there. */
    remove(item: Item): void {
        if (!this.has(item))
            return;
        this.join(item.previous, item.next);
        item.next = item.previous = undefined;
    }

    /** All of them now, in order. */
    all(): Item[] {
        const items: Item[] = [];
        for (let item = this.first; item; item = item.next)
            items.push(item);
        return items;
    }

    private join(before: Item | undefined, after: Item | undefined): void {
        if (before)
            before.next = after;
        else
            this.first = after;
        if (after)
            after.previous = before;
        else
            this.last = before;
    }
}

/** Things with numbers, which it gives: each is greater than the one before. */
export class Numbered<Item extends {id: number}> {
    private slots: (Item | undefined)[] = new Array<undefined>(64).fill(undefined); // a power of two, of which at most half are taken
    size = 0;

    /** lastId: the greatest that is not to be given. */
    constructor(private lastId: number) {}

    private slot(id: number): number {
        return id % this.slots.length;
    }

    add(item: Item): void {
        if (2 * ++this.size > this.slots.length)
            this.grow();
        do
            this.lastId++;
        while (this.slots[this.slot(this.lastId)]);
        item.id = this.lastId;
        this.slots[this.slot(item.id)] = item;
    }

    private grow(): void {
        const items = this.all();
        this.slots = new Array<undefined>(2 * this.slots.length).fill(undefined);
        for (const item of items)
            this.slots[this.slot(item.id)] = item;
    }

    get(id: number): Item | undefined {
        const item = this.slots[this.slot(id)];
        return item?.id === id ? item : undefined;
    }

    /** It is among them. */
    remove(item: Item): void {
        this.slots[this.slot(item.id)] = undefined;
        this.size--;
    }

    /** All of them now, in the order of their numbers. */
    all(): Item[] {
        return this.slots.filter((item) => item !== undefined).sort((a, b) => a!.id - b!.id) as Item[];
    }
}
