// SPDX-License-Identifier: Apache-2.0
// See test/clients/any_name.py.
import {createRequire} from "node:module";

const {Grid} = createRequire(import.meta.url)(process.env.MCOMP_CLIENT);
const grid = await Grid.open({timeoutMs: 300000});
for (const {name} of await grid.regions()) console.log("%s", name);
for (const name of process.argv.slice(2)) {
    await grid.dict(name).add("uses", 1);
    try {
        (await grid.lock(name, {shared: true, wait: false})).release();
        console.log("free");
    } catch (error) {
        if (error.status !== "DEADLINE_EXCEEDED") throw error;
        console.log("held");
    }
}
await grid.close();
