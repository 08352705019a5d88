// SPDX-License-Identifier: Apache-2.0
// See test/clients/scaling.py.
import {createRequire} from "node:module";

const {Grid} = createRequire(import.meta.url)(process.env.MCOMP_CLIENT);
const grid = await Grid.open({timeoutMs: 300000});
await grid.dict("spread", {nodes: "all"}).get("key");
await grid.close();
