// SPDX-License-Identifier: Apache-2.0
// What dictionaries, queues and logs need from their grid, and the OpenPart request.
import {create, type MessageInitShape} from "@bufbuild/protobuf";
import type {Context} from "../base/context.js";
import {nodeOf} from "../base/split.js";
import type {CallOptions} from "../conn/call.js";
import {callOptions} from "../conn/retries.js";
import {type OpenPartResult, OpenPartSchema} from "../gen/mcomp_pb.js";
import type {Grid} from "../grid.js";
import type {Entry} from "../regions/directory.js";
import type {Regions} from "../regions/regions.js";
import type {Op, ResultKind} from "../wire/frame.js";

/** The fields of an OpenPart request. */
export type OpenFields = Exclude<MessageInitShape<typeof OpenPartSchema>, {$typeName: string}>;

/** The services of a Grid that a structure uses. */
export interface GridAccess {
    readonly grid: Grid;
    readonly context: Context;
    readonly defaultMs: number;
    readonly request: (node: number, op: Op, kind: ResultKind, options: CallOptions) => Promise<object>;
    readonly regions: (options: CallOptions) => Regions;
    /** Throws CANCELLED if the grid is closed. */
    checkOpen(): void;
}

/** Describes a structure, and how to create it. */
export interface StructureSpec {
    readonly name: string;
    /** Name of the first region. */
    readonly region: string;
    /** Initial size in bytes, or undefined for the default. */
    readonly length: bigint | undefined;
    /** The type and options of a new structure. Exactly one member is set. */
    readonly options: {
        readonly dict?: {readonly cache: boolean; readonly parts: number};
        readonly jobs?: {readonly attempts: number};
        readonly log?: object;
    };
}

/** Sends OpenPart for a region. The epoch keeps the node from acting on memory that now belongs to another region.
 *  Errors: NOT_FOUND or OUT_OF_RANGE if the region was dropped or moved, or a restore has removed or shortened it. */
export function sendOpen(
    access: GridAccess,
    entry: Entry,
    id: bigint,
    fields: OpenFields,
    options: CallOptions,
): Promise<OpenPartResult> {
    const {address, length} = entry;
    const op: Op = {case: "openPart", value: create(OpenPartSchema, {...fields, part: {address, length, id}})};
    return access
        .regions(options)
        .open(entry)
        .runTransaction(
            [{address, length: Number(length)}],
            callOptions(options),
            (guarded) =>
                access.request(nodeOf(access.context, address), op, "openPart", guarded) as Promise<OpenPartResult>,
        );
}
