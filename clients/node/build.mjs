// SPDX-License-Identifier: Apache-2.0
// The build steps between protoc and tsc. They check no types: tsc does that for all sources.
import {globSync, readFileSync, rmSync, writeFileSync} from "node:fs";
import {build} from "esbuild";

const OPTIONS = {platform: "node", target: "node26", logLevel: "warning"};

/** Returns the copyright notices of the protobuf runtime, which must accompany a copy of its code. */
function readNotices() {
    return ["index.js", "wire/varint.js"]
        .map((name) => readFileSync(`node_modules/@bufbuild/protobuf/dist/esm/${name}`, "utf8"))
        .map((text) => /^(\/\/.*\n)+/.exec(text)[0])
        .join("\n");
}

/** Bundles the lease thread into a string. An application's bundler would leave a separate file behind. */
async function bundleLeaseThread() {
    const {outputFiles} = await build({
        ...OPTIONS,
        entryPoints: ["src/structures/lease_thread/main.ts"],
        banner: {js: `// Contains parts of @bufbuild/protobuf.\n${readNotices()}`},
        format: "cjs",
        bundle: true,
        minify: true,
        write: false,
    });
    const source = JSON.stringify(outputFiles[0].text);
    writeFileSync("src/gen/lease_thread_source.ts", `export const SOURCE: string = ${source};\n`);
}

/** Writes the ES modules that bundlers use in place of tsc's CommonJS. */
async function buildModules() {
    rmSync("dist/module", {recursive: true, force: true});
    const entryPoints = globSync("src/**/*.ts", {exclude: ["**/*.d.ts"]});
    await build({...OPTIONS, entryPoints, format: "esm", outdir: "dist/module"});
    writeFileSync("dist/module/package.json", '{"type": "module"}\n');
}

await bundleLeaseThread();
await buildModules();
