// SPDX-License-Identifier: Apache-2.0
// The little that the build must know of express-session, so that it needs no types of Express. This file is not in the
// package: users have
// @types/express-session, against which test/plugins.test.ts checks the store.
declare module "express-session" {
    export interface SessionData {
        cookie?: {expires?: Date | string | null};
    }

    export class Store {}
}
