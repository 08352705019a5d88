// SPDX-License-Identifier: Apache-2.0
// The node that stores the region directory searches and changes it for the client. The connection repeats these
// requests after a lost response or a takeover, which is safe because each names its region by the creation time.
import {randomInt} from "node:crypto";
import type {MessageInitShape} from "@bufbuild/protobuf";
import type {Context} from "../base/context.js";
import {ignoreStatus, McompError, withUpgradeAdvice} from "../base/errors.js";
import {listen, stopListening} from "../conn/call.js";
import type {CreateRegionSchema, LookUpResult} from "../gen/mcomp_pb.js";
import type {Op, ResultOf} from "../wire/frame.js";
import {Directory, type Entry, ENTRY_BYTES, HEADER_BYTES, isValidName, PAGE, State, storedName} from "./directory.js";

const NS_PER_MS = 1000000;
const BYTES_PER_TIMEOUT = 1n << 30n; // a request gets the caller's timeout once more for each such amount of memory
const FALLBACK_MS = 250; // other nodes get a LookUp after this long, and again at this interval
// after these, a change may have taken effect
const INTERRUPTIONS = ["UNAVAILABLE", "DEADLINE_EXCEEDED", "CANCELLED", "INTERNAL", "UNKNOWN"] as const;

type Kind = "lookUp" | "createRegion" | "growRegion" | "dropRegion" | "checkName";

/** Sends a request to a node. `take` converts the result, or returns undefined if it is malformed. The timeout is
 *  multiplied by `factor`. A `signal` replaces the caller's. */
type Ask = <K extends Kind, Value>(
    node: number,
    op: Op,
    kind: K,
    take: (result: ResultOf<K>) => Value | undefined,
    factor: number,
    signal?: AbortSignal,
) => Promise<Value>;

/** The fields of a CreateRegion request, except the name. */
export type CreateFields = Omit<Exclude<MessageInitShape<typeof CreateRegionSchema>, {$typeName: string}>, "name">;

/** What a region must hold to be dropped. "region" stands for anything. */
export type DropKind = "region" | "cache" | "limiter";

/** A new region. */
export interface Created {
    readonly entry: Entry;
    /** For OpenPart, if the region is a part that starts small. */
    readonly expectedBytes?: bigint | undefined;
}

/** Returns the current time in nanoseconds, with random digits below a millisecond. A node recognizes a repeated
 *  CreateRegion by this time. */
export function uniqueCreationTime(): bigint {
    return BigInt(Date.now()) * BigInt(NS_PER_MS) + BigInt(randomInt(NS_PER_MS));
}

/** Returns the fields of the RegionKey that identifies an entry. */
export function keyOfEntry({name, id, createdNs}: Entry): {name: string; id: bigint; createdNs: bigint} {
    return {name: storedName(name), id, createdNs};
}

/** The requests that the directory's node executes for a client. */
export class RegionService {
    constructor(
        private readonly context: Context,
        private readonly ask: Ask,
        private readonly signal: AbortSignal | undefined,
    ) {}

    /** Returns the entries of a region and of its other parts, or all entries if the name is empty. While the
     *  directory's node does not respond, the `fallback` nodes may answer. Returns undefined if the client must read the
     *  directory itself. */
    lookUp(name: string, fallback: readonly number[]): Promise<Directory | undefined> {
        return this.race(
            {name},
            this.context.config.nodes.length - 1,
            fallback,
            ({directorySlots, regions, cached}) => {
                const directory = this.decodeListed(directorySlots, regions);
                if (directory) directory.isCached = cached;
                return directory;
            },
        );
    }

    /** Returns the index of a node that serves its data, preferably 0. */
    async findServing(nodes: readonly number[]): Promise<number> {
        if (new Set(nodes).size === 1) return 0;
        return (await this.race({probe: true}, nodes[0]!, nodes, (_, node) => nodes.indexOf(node))) ?? 0;
    }

    /** Sends LookUp to the preferred node, and to the others if that is slow. Returns the first result, or undefined if
     *  the preferred node cannot give one: it serves a snapshot, or the result exceeds max_message. The errors of other
     *  nodes are ignored. */
    private async race<Value>(
        value: {name?: string; probe?: boolean},
        preferred: number,
        others: readonly number[],
        take: (result: LookUpResult, node: number) => Value | undefined,
    ): Promise<Value | undefined> {
        const {signal} = this;
        const pending = new Map<number, AbortController>();
        const all = {abort: () => pending.forEach((controller) => controller.abort(signal?.reason))};
        let timer: NodeJS.Timeout | undefined;
        if (signal) listen(signal, all);
        try {
            return await new Promise<Value>((resolve, reject) => {
                const ask = (node: number) => {
                    if (pending.has(node)) return;
                    const controller = new AbortController();
                    pending.set(node, controller);
                    if (signal?.aborted) all.abort();
                    this.ask(
                        node,
                        {case: "lookUp", value},
                        "lookUp",
                        (result) => take(result, node),
                        1,
                        controller.signal,
                    )
                        .finally(() => pending.delete(node))
                        .then(resolve, node === preferred ? reject : () => {});
                };
                ask(preferred);
                timer = setInterval(() => others.forEach(ask), FALLBACK_MS);
            }).catch(ignoreStatus("UNIMPLEMENTED"));
        } finally {
            clearInterval(timer);
            if (signal) stopListening(signal, all);
            all.abort();
        }
    }

    /** Creates a region. */
    create(name: string, fields: CreateFields): Promise<Created> {
        return this.send(
            {case: "createRegion", value: {...fields, name: storedName(name)}},
            "createRegion",
            fields.length ?? 0n,
            (result) => {
                const entry = this.decodeListed(result.directorySlots, [result])?.entries[0];
                return entry && {entry, expectedBytes: result.expectedBytes};
            },
        );
    }

    /** Extends a region in place, and returns true. Errors: NOT_FOUND if the entry no longer exists. */
    grow(entry: Entry, length: bigint): Promise<boolean> {
        const value = {region: keyOfEntry(entry), length};
        return this.send({case: "growRegion", value}, "growRegion", length - entry.length, () => true);
    }

    /** Drops a region, which has `bytes` together with its other parts. */
    async drop(entry: Entry, bytes: bigint, kind: DropKind): Promise<void> {
        await this.send({case: "dropRegion", value: {[kind]: keyOfEntry(entry)}}, "dropRegion", bytes, () => true);
    }

    /** Throws PERMISSION_DENIED if a region of this name would be hidden from the user. */
    async checkName(name: string): Promise<void> {
        if (this.context.identity && isValidName(name))
            await this.send({case: "checkName", value: {name: storedName(name)}}, "checkName", 0n, () => true);
    }

    /** Sends a request for which the node checks or zeroes `bytes` of memory. */
    private async send<K extends Kind, Value>(
        op: Op,
        kind: K,
        bytes: bigint,
        take: (result: ResultOf<K>) => Value | undefined,
    ): Promise<Value> {
        const {config, initialSize, size} = this.context;
        try {
            return await this.ask(
                config.nodes.length - 1,
                op,
                kind,
                take,
                1 + Number((bytes < size ? bytes : size) / BYTES_PER_TIMEOUT),
            );
        } catch (error) {
            if (
                kind === "checkName" ||
                !(error instanceof McompError) ||
                !INTERRUPTIONS.some((status) => status === error.status)
            )
                throw withUpgradeAdvice(error);
            throw new McompError({
                status: error.status,
                node: error.node,
                text: error.message,
                cause: error.cause,
                ranges: [{address: initialSize - PAGE, length: BigInt(HEADER_BYTES), outcome: "unknown"}],
            });
        }
    }

    /** Returns a directory that has only these entries, or undefined if they are malformed. */
    private decodeListed(slots: number, listed: readonly {slot: number; entry: Uint8Array}[]): Directory | undefined {
        const directory = new Directory(this.context.initialSize, this.context.segmentSize, slots);
        try {
            for (const {slot, entry: data} of listed) {
                if (data.length !== ENTRY_BYTES || slot >= slots) return undefined;
                const entry = directory.decodeEntry(slot, Buffer.from(data));
                if (entry?.state !== State.IN_USE) return undefined;
                directory.entries.push(entry);
            }
            return directory;
        } catch {
            return undefined;
        }
    }
}
