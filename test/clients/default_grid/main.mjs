// SPDX-License-Identifier: Apache-2.0
// See test/clients/default_grid.py.
import {createRequire} from "node:module";

const {Grid} = createRequire(import.meta.url)(process.env.MCOMP_CLIENT);
try {
    const grid = await Grid.open({timeoutMs: 300000});
    console.log((await grid.read(1n << 20n, 5)).toString());
    await grid.close();
} catch (error) {
    console.log(
        `${error.status === "NOT_FOUND" && error.cause?.code === "ENOENT" ? "missing" : "error"}: ${error.message}`,
    );
}
