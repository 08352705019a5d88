// SPDX-License-Identifier: Apache-2.0
// Creates and grows the regions of dictionaries, queues and logs.
import {crc32} from "../base/crc32.js";
import {hasStatus, ignoreStatus, McompError} from "../base/errors.js";
import {storedBody} from "../base/names.js";
import {roundUp} from "../base/split.js";
import type {CallOptions} from "../conn/call.js";
import {callOptions, Retries} from "../conn/retries.js";
import {MigrationMode} from "../gen/mcomp_pb.js";
import {type Entry, hasEntry, validateName} from "../regions/directory.js";
import type {Region} from "../regions/region.js";
import {type Created, keyOfEntry, uniqueCreationTime} from "../regions/service.js";
import {type GridAccess, requestOpen, sendOpen, type StructureSpec} from "./access.js";
import {MissingError} from "./long_poll.js";
import {regionOfPart} from "./parts.js";

export const BLOCK_BYTES = 1n << 16n,
    LENGTH_MIN = 1n << 20n;
// the default length is this fraction of the node's free memory, up to LENGTH_MAX
const LENGTH_MAX = 256n << 20n,
    FREE_DIVISOR = 16n;
const GROWTH_FACTOR = 4n; // if its node does not migrate, a region is placed so that it can grow by this factor
// a part has a header, and a table with one slot for each BYTES_PER_SLOT of its length
const HEADER_BYTES = 4096n,
    SLOTS_MIN = 8192n,
    BYTES_PER_SLOT = 1024n;
const DICT_SLOT_BYTES = 4n,
    QUEUE_SLOT_BYTES = 12n;

/** One way to place a new part on a node. */
interface Choice {
    readonly length: bigint;
    readonly alignment: bigint;
    /** For OpenPart, if the part starts small. */
    readonly expectedBytes?: bigint;
}

function doubleUntil(start: bigint, least: bigint): bigint {
    return start < least ? doubleUntil(start * 2n, least) : start;
}

function atLeastMin(bytes: bigint): bigint {
    return bytes < LENGTH_MIN ? LENGTH_MIN : bytes;
}

/** Returns the length of each part, or undefined if the structure has the default size. */
export function givenLength(
    {length, options: {dict}}: StructureSpec,
    parts = BigInt(dict?.parts ?? 1),
): bigint | undefined {
    return length === undefined || parts === 1n ? length : atLeastMin(roundUp(length / parts, BLOCK_BYTES));
}

/** Returns true if a new part can start small and grow by migration. Caches and logs never grow by themselves. */
function mayStartSmall({length, options: {dict, log}}: StructureSpec): boolean {
    return length === undefined && !log && !dict?.cache;
}

/** Returns the ways to place a new part on a node, the best first. */
function listChoices(spec: StructureSpec, freeBytes: bigint, migrates: boolean): Choice[] {
    const given = givenLength(spec);
    if (given !== undefined) return [{length: given, alignment: BLOCK_BYTES}];
    const share = (freeBytes / FREE_DIVISOR / BLOCK_BYTES) * BLOCK_BYTES,
        length = share > LENGTH_MAX ? LENGTH_MAX : atLeastMin(share);
    if (migrates && mayStartSmall(spec)) {
        const tableBytes =
            doubleUntil(SLOTS_MIN, length / BYTES_PER_SLOT) * (spec.options.jobs ? QUEUE_SLOT_BYTES : DICT_SLOT_BYTES);
        return [
            {
                length: roundUp(HEADER_BYTES + tableBytes, BLOCK_BYTES) + LENGTH_MIN,
                alignment: BLOCK_BYTES,
                expectedBytes: length,
            },
        ];
    }
    // all clients use the same alignment, which leaves each region space to grow
    return [
        {length, alignment: doubleUntil(BLOCK_BYTES, GROWTH_FACTOR * length)},
        {length, alignment: BLOCK_BYTES},
    ];
}

/** Checks that the node supports structures, before a region is created on it. Errors: UNIMPLEMENTED. */
async function checkSupport(access: GridAccess, node: number, options: CallOptions): Promise<void> {
    try {
        await requestOpen(
            access,
            node,
            {part: {address: BigInt(node) * access.context.segmentSize, length: LENGTH_MIN}},
            options,
        );
    } catch (error) {
        if (["UNIMPLEMENTED", "UNAVAILABLE", "DEADLINE_EXCEEDED"].some((status) => hasStatus(error, status)))
            throw error;
    } // any other error shows that the node understands the request
}

/** Creates the region of a part, or finds the one that another client created first. Errors: NOT_FOUND if `parent`, the
 *  first part, has changed; with `isRead`, MissingError if there is no space for the first part. */
export async function createRegion(
    access: GridAccess,
    spec: StructureSpec,
    part: number,
    parent: Entry | undefined,
    options: CallOptions,
    isRead: boolean,
): Promise<Created> {
    const name = regionOfPart(spec.region, part);
    validateName(name);
    const fields = {
        structure: true,
        length: givenLength(spec) ?? 0n,
        mayStartSmall: mayStartSmall(spec),
        forWrite: !isRead,
        createdNs: uniqueCreationTime(),
        ...(parent ? {firstPart: keyOfEntry(parent)} : {parts: spec.options.dict?.parts ?? 0}),
    };
    try {
        const created = await access
            .regions(options)
            .requestRegion(name, fields, true)
            .catch((cause: unknown) => {
                throw parent && hasStatus(cause, "ABORTED")
                    ? new McompError({status: "NOT_FOUND", cause, text: cause.message})
                    : cause;
            });
        return created ?? (await placeRegion(access, spec, part, parent, options));
    } catch (cause) {
        if (!hasStatus(cause, "RESOURCE_EXHAUSTED")) throw cause;
        const isSizedAndSpread = spec.length !== undefined && (spec.options.dict?.parts ?? 1) > 1;
        if (!parent)
            throw isRead && !isSizedAndSpread
                ? new MissingError({status: cause.status, node: cause.node, text: cause.message})
                : cause;
        // the first part stays, since another client may complete and use the dictionary
        throw new McompError({
            status: "RESOURCE_EXHAUSTED",
            node: cause.node,
            cause,
            text: `${cause.message}; the dictionary is incomplete: make room, or drop the region ${parent.name}`,
        });
    }
}

/** Like createRegion(), but the client chooses the place. The name is hashed, as in all clients, to spread structures
 *  over the nodes. If that node is full, the next one is tried. */
async function placeRegion(
    access: GridAccess,
    spec: StructureSpec,
    part: number,
    parent: Entry | undefined,
    options: CallOptions,
): Promise<Created> {
    const {grid, context} = access,
        regions = access.regions(options),
        name = regionOfPart(spec.region, part);
    const start = crc32(Buffer.from(storedBody(spec.region))) + part;
    const initial = grid.config.nodes.length; // added nodes come last, since older clients cannot use them
    let noSpace: unknown;
    for (
        let attempt = 0;
        attempt < grid.totalNodes || attempt < (await grid.refreshNodes(callOptions(options)));
        attempt++
    ) {
        const node = attempt < initial ? (start + attempt) % initial : attempt,
            directory = await regions.loadOrCreate();
        await checkSupport(access, node, options);
        const migrates = (context.conn(node).hello?.migration ?? MigrationMode.OFF) >= MigrationMode.COMPATIBLE;
        for (const {length, alignment, expectedBytes} of listChoices(
            spec,
            directory.freeBytes(BigInt(node) * context.segmentSize),
            migrates,
        )) {
            try {
                return {
                    entry: (await regions.insertPart(name, {length, alignment, node}, parent)).entry,
                    expectedBytes,
                };
            } catch (error) {
                if (hasStatus(error, "ALREADY_EXISTS")) return {entry: (await regions.find(name)).entry};
                if (!hasStatus(error, "RESOURCE_EXHAUSTED")) throw error;
                noSpace = error;
            }
        }
    }
    throw noSpace;
}

/** Asks the node of a structure to give it this length. Returns when the caller should reread the directory, and also
 *  if the node does not migrate. */
async function requestMigration(access: GridAccess, entry: Entry, length: bigint, options: CallOptions): Promise<void> {
    try {
        await sendOpen(access, entry, 0n, {minBytes: length}, options).catch(ignoreStatus("NOT_FOUND", "OUT_OF_RANGE"));
    } catch (cause) {
        // the text has the reason and the remedy
        throw hasStatus(cause, "FAILED_PRECONDITION")
            ? new McompError({status: "RESOURCE_EXHAUSTED", node: cause.node, cause, text: cause.message})
            : cause;
    }
}

/** Extends a region. If it holds a structure and there is no space after it, asks its node to migrate it. With `once`,
 *  any change that the node makes is enough, such as a split. */
export async function growRegion(
    access: GridAccess,
    name: string,
    length: bigint,
    options: CallOptions,
    once = false,
): Promise<Region> {
    const retries = new Retries(access.context, options, access.defaultMs);
    for (const regions = access.regions(options); ; ) {
        try {
            return await regions.grow(name, length);
        } catch (error) {
            if (!hasStatus(error, "RESOURCE_EXHAUSTED")) throw error;
            const {entry} = await regions.find(name);
            try {
                if (entry.length < length && (await regions.holdsStructure(entry)))
                    await requestMigration(access, entry, length, options);
            } catch (cause) {
                // rights by name follow a region that moves
                if (!hasStatus(cause, "PERMISSION_DENIED") || hasEntry(await regions.entries(name), entry)) throw cause;
            }
            const region = await regions.find(name),
                hasChanged = !hasEntry([region.entry], entry);
            if (region.entry.length >= length || (once && hasChanged)) return region;
            if (!hasChanged) throw error;
            await retries.pause(error);
        }
    }
}
