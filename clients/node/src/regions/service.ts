// SPDX-License-Identifier: Apache-2.0
// With TLS, the node that stores the region directory changes it for the client, since a user with rights by name may
// not write it. The connection repeats these requests after a lost response or a takeover, which is safe because each
// names its region by the creation time.
import {randomInt} from "node:crypto";
import type {MessageInitShape} from "@bufbuild/protobuf";
import type {Context} from "../base/context.js";
import {hasStatus, McompError} from "../base/errors.js";
import type {CreateRegionResult, CreateRegionSchema} from "../gen/mcomp_pb.js";
import type {Op, ResultOf} from "../wire/frame.js";
import {Directory, type Entry, ENTRY_BYTES, HEADER_BYTES, isValidName, PAGE, State, storedName} from "./directory.js";

const NS_PER_MS = 1000000;
const BYTES_PER_TIMEOUT = 1n << 30n; // a request gets the caller's timeout once more for each such amount of memory
// after these, a change may have taken effect
const INTERRUPTIONS = ["UNAVAILABLE", "DEADLINE_EXCEEDED", "CANCELLED", "INTERNAL", "UNKNOWN"] as const;

type Kind = "createRegion" | "growRegion" | "dropRegion" | "checkName";

/** Sends a request to a node. `take` converts the result, or returns undefined if it is malformed. The timeout is
 *  multiplied by `factor`. */
type Ask = <K extends Kind, Value>(
    node: number,
    op: Op,
    kind: K,
    take: (result: ResultOf<K>) => Value | undefined,
    factor: number,
) => Promise<Value>;

/** The fields of a CreateRegion request, except the name. */
export type CreateFields = Omit<Exclude<MessageInitShape<typeof CreateRegionSchema>, {$typeName: string}>, "name">;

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

function reportWarning(text: string | undefined): void {
    if (text) process.emitWarning(`mcomp: ${text}`);
}

/** The requests that the directory's node executes for a client. */
export class RegionService {
    constructor(
        private readonly context: Context,
        private readonly ask: Ask,
    ) {}

    /** False if the grid has no TLS. Even if it has, the server may be too old. */
    get isAvailable(): boolean {
        return this.context.identity !== undefined;
    }

    /** Creates a region. Returns undefined if the client must do that itself. */
    async create(name: string, fields: CreateFields): Promise<Created | undefined> {
        const created = await this.send(
            {case: "createRegion", value: {...fields, name: storedName(name)}},
            "createRegion",
            fields.length ?? 0n,
            (result) => {
                const entry = this.decodeCreated(result);
                return entry && {entry, expectedBytes: result.expectedBytes, warning: result.warning};
            },
        );
        reportWarning(created?.warning);
        return created;
    }

    /** Extends a region in place. Returns false if the client must do that itself. Errors: NOT_FOUND if the entry no
     *  longer exists. */
    async grow(entry: Entry, length: bigint): Promise<boolean> {
        const warning = await this.send(
            {case: "growRegion", value: {region: keyOfEntry(entry), length}},
            "growRegion",
            length - entry.length,
            (result) => result.warning,
        );
        reportWarning(warning);
        return warning !== undefined;
    }

    /** Drops a region, which has `bytes` together with its other parts. Returns false if the client must do that
     *  itself. */
    async drop(entry: Entry, bytes: bigint): Promise<boolean> {
        return (
            (await this.send(
                {case: "dropRegion", value: {region: keyOfEntry(entry)}},
                "dropRegion",
                bytes,
                () => true,
            )) ?? false
        );
    }

    /** Throws PERMISSION_DENIED if a region of this name would be hidden from the user. */
    async checkName(name: string): Promise<void> {
        if (isValidName(name))
            await this.send({case: "checkName", value: {name: storedName(name)}}, "checkName", 0n, () => true);
    }

    /** Sends a request for which the node checks or zeroes `bytes` of memory. Returns undefined if the grid has no TLS,
     *  or if its server is too old. */
    private async send<K extends Kind, Value>(
        op: Op,
        kind: K,
        bytes: bigint,
        take: (result: ResultOf<K>) => Value | undefined,
    ): Promise<Value | undefined> {
        if (!this.isAvailable) return undefined;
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
            if (hasStatus(error, "UNIMPLEMENTED")) return undefined;
            if (
                kind === "checkName" ||
                !(error instanceof McompError) ||
                !INTERRUPTIONS.some((status) => status === error.status)
            )
                throw error;
            throw new McompError({
                status: error.status,
                node: error.node,
                text: error.message,
                cause: error.cause,
                ranges: [{address: initialSize - PAGE, length: BigInt(HEADER_BYTES), outcome: "unknown"}],
            });
        }
    }

    /** Returns the new entry, or undefined if the result is malformed. */
    private decodeCreated({entry: data, slot, directorySlots}: CreateRegionResult): Entry | undefined {
        const {initialSize, segmentSize} = this.context;
        if (data.length !== ENTRY_BYTES || slot >= directorySlots) return undefined;
        try {
            const entry = new Directory(initialSize, segmentSize, directorySlots).decodeEntry(slot, Buffer.from(data));
            return entry?.state === State.IN_USE ? entry : undefined;
        } catch {
            return undefined;
        }
    }
}
