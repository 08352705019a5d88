// SPDX-License-Identifier: Apache-2.0
// Creates and grows the regions of dictionaries, queues and logs.
import {hasStatus, ignoreStatus, McompError} from "../base/errors.js";
import {roundUp} from "../base/split.js";
import type {CallOptions} from "../conn/call.js";
import {Retries} from "../conn/retries.js";
import {type Entry, hasEntry, validateName} from "../regions/directory.js";
import type {Region} from "../regions/region.js";
import {type Created, keyOfEntry, uniqueCreationTime} from "../regions/service.js";
import {type GridAccess, sendOpen, type StructureSpec} from "./access.js";
import {MissingError} from "./long_poll.js";
import {regionOfPart} from "./parts.js";

export const BLOCK_BYTES = 1n << 16n,
    LENGTH_MIN = 1n << 20n;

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
        return await access
            .regions(options)
            .requestRegion(name, fields, true)
            .catch((cause: unknown) => {
                throw parent && hasStatus(cause, "ABORTED")
                    ? new McompError({status: "NOT_FOUND", cause, text: cause.message})
                    : cause;
            });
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
    for (const regions = access.regions(options); ;) {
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
