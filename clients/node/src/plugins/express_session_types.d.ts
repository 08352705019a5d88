// SPDX-License-Identifier: Apache-2.0
// Stands in for the types of express-session during the build, through `paths` in tsconfig.json. It is not in the
// package: users have @types/express-session, against which test/plugins.test.ts checks the store.
export interface SessionData {
    cookie?: {expires?: Date | string | null};
    /** A request's session has these two, which are not enumerable. */
    id?: string;
    req?: unknown;
}

export class Store {
    createSession(request: unknown, data: SessionData): SessionData;
}
