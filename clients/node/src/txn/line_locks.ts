// SPDX-License-Identifier: Apache-2.0
// Transactions on several nodes abort each other where they meet, which is fine for a few. When many want the same words, hardly one would get through: so
// those of one grid handle that touch the same lines take turns, in the order in which they came. Those of other clients they meet as ever.
import {callAt, now} from "../base/context.js";
import {List, type Listed} from "../base/lists.js";
import type {Share} from "./plan.js";

const LINE = 64n;     // bytes: what nodes lock for a transaction
const ENDS = 32n;     // lines: of a long range only so many count, at each end
const LONGEST = 1000; // ms of a turn. Then the next ones go on, too: a node that has died must not stop who does not need it

/** What a transaction wants of a line. */
interface Claim extends Listed<Claim> {
    readonly place: Place;
    /** It only reads or compares there. */
    readonly isShared: boolean;
    isInside: boolean;
}

/** A transaction's place in the queues of all its lines. */
export class Place {
    readonly claims = new Map<bigint, Claim>();
    /** Lines at which others go first. */
    before = 0;
    hasLeft = false;
    timer: NodeJS.Timeout | undefined;

    /** enter is called when it is its turn. */
    constructor(shares: readonly Share[], readonly enter: () => unknown) {
        for (const {compares, reads, writes, adds, touched} of shares) {
            for (const part of [...writes, ...adds, ...touched])
                this.claim(part, false);
            for (const part of [...compares, ...reads])
                this.claim(part, true);
        }
    }

    private claim({address, length}: {address: bigint; length: number}, isShared: boolean): void {
        const first = address / LINE, last = (address + BigInt(length) - 1n) / LINE;
        for (let line = first; line <= last; line++) {
            if (line === first + ENDS && last - line > ENDS)
                line = last - ENDS + 1n;
            if (!this.claims.has(line))
                this.claims.set(line, {place: this, isShared, isInside: false});
        }
    }
}

/** Who may go on at a line, one alone or some that only read, and who waits, in the order of arrival. */
class Line {
    readonly inside = new List<Claim>();
    readonly waiting = new List<Claim>();

    /** Let in those who may. */
    *open(): Generator<Place> {
        for (let claim; (claim = this.waiting.first) && (!this.inside.first || (this.inside.first.isShared && claim.isShared));) {
            this.waiting.remove(claim);
            this.inside.add(claim);
            claim.isInside = true;
            yield claim.place;
        }
    }
}

export class Turns {
    private readonly lines = new Map<bigint, Line>();
    /** Whose turn has come. They enter one after the other: who leaves at once makes room for the next, and of thousands not one may do so inside the other. */
    private readonly ready: Place[] = [];
    private isEntering = false;

    /** Get in line. Its turn may come at once. */
    wait(place: Place): void {
        place.before = place.claims.size + 1; // it is not ready before it stands at all lines
        for (const [number, claim] of place.claims) {
            const line = this.lines.get(number) ?? new Line();
            this.lines.set(number, line);
            line.waiting.add(claim);
            this.open(line);
        }
        this.advance(place);
        this.enter();
    }

    private open(line: Line): void {
        for (const place of line.open())
            this.advance(place);
    }

    private advance(place: Place): void {
        if (--place.before === 0)
            this.ready.push(place);
    }

    private enter(): void {
        if (this.isEntering)
            return;
        this.isEntering = true;
        for (const place of this.ready) { // it grows meanwhile
            if (place.hasLeft)
                continue;
            place.timer = callAt(now() + LONGEST, () => this.leave(place)).unref();
            place.enter();
        }
        this.ready.length = 0;
        this.isEntering = false;
    }

    /** It is through, or does not wait any more. */
    leave(place: Place): void {
        if (place.hasLeft)
            return;
        place.hasLeft = true;
        clearTimeout(place.timer);
        for (const [number, claim] of place.claims) {
            const line = this.lines.get(number)!;
            (claim.isInside ? line.inside : line.waiting).remove(claim);
            this.open(line);
            if (!line.inside.first)
                this.lines.delete(number);
        }
        this.enter();
    }
}
