// SPDX-License-Identifier: Apache-2.0
// See test/clients/distinct_names.py.
import {createRequire} from "node:module";

const {Grid} = createRequire(import.meta.url)(process.env.MCOMP_CLIENT);
const grid = await Grid.open({timeoutMs: 300000, strictNames: process.argv[2] === "strict"});
const held = [];

async function isUnused(kind, name) {
    if (kind === "dict") {
        const cached = grid.dict(name).cached({maxAgeMs: 3600000});
        if ((await cached.get("uses")) !== undefined) return false;
        await cached.add("uses", 1);
        return (await cached.get("uses")) === 1;
    }
    if (kind === "region") {
        const region = await grid.createRegion(name, {length: 8, orOpen: true});
        return (await grid.fetchAdd(region.address(0), 1)) === 0n;
    }
    if (kind === "drop") await grid.dict(name).drop();
    else if (kind === "drop cache") await grid.cache(name).drop();
    else if (kind === "drop limiter") await grid.limiter(name, 1).drop();
    else if (kind === "jobs") await grid.jobs(name).put(1);
    else if (kind === "log") await grid.log(name).append(1);
    else if (kind === "find") await grid.findLock(name);
    else held.push(await grid.lock(name, {wait: false, leaseMs: 30000}));
    return true;
}

for (let i = 3; i < process.argv.length; i += 2)
    console.log(await isUnused(process.argv[i], process.argv[i + 1]).then((is) => (is ? "ok" : "shared"), String));
await grid.close();
