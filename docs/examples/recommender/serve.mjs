// SPDX-License-Identifier: Apache-2.0
// A web service that recommends items from the model that day.py publishes. It uses only a stock gRPC library, and
// needs to know nothing of publications: each search sees one whole model.
//
//     node serve.mjs API.PROTO ADDRESS PORT [GRID]
//     curl 'localhost:PORT/?taste=1,0,0,0,0,0,0,1&seen=17,42'
//
// For a grid with TLS, give its name, and set MCOMP_CA, MCOMP_CERT and MCOMP_KEY. To outlive the machine at ADDRESS,
// a service must also fail over to another, as docs/use/grpc.md describes.
import {readFileSync} from "node:fs";
import {createServer} from "node:http";
import {URL} from "node:url";
import grpc from "@grpc/grpc-js";
import protoLoader from "@grpc/proto-loader";

const DEADLINE_MS = 60_000;
const [proto, address, port, gridName] = process.argv.slice(2);

function connect() {
    const definition = protoLoader.loadSync(proto, {longs: String, arrays: true});
    const {GridService} = grpc.loadPackageDefinition(definition).mcomp.api.v1;
    if (!gridName) return new GridService(address, grpc.credentials.createInsecure());
    const files = ["MCOMP_CA", "MCOMP_KEY", "MCOMP_CERT"].map((name) => readFileSync(process.env[name]));
    const options = {"grpc.ssl_target_name_override": `${gridName}.mcomp`};
    return new GridService(address, grpc.credentials.createSsl(...files), options);
}

const grid = connect();

const server = createServer((request, response) => {
    const parameters = URL.parse(request.url, "http://localhost")?.searchParams;
    const [taste, seen] = ["taste", "seen"].map((name) => (parameters?.get(name) ?? "").split(",").filter(Boolean));
    const reply = (status, body) =>
        response.writeHead(status, {"Content-Type": "application/json"}).end(`${JSON.stringify(body)}\n`);
    if (!seen.every((id) => /^\d{1,18}$/.test(id))) return reply(400, {error: "seen is a list of ids"});

    const search = {table: "shop:live", query: taste.map(Number), limit: 10, exclude: {ids: seen}};
    grid.SearchRows(search, {deadline: Date.now() + DEADLINE_MS}, (error, found) => {
        if (error) reply(error.code === grpc.status.INVALID_ARGUMENT ? 400 : 503, {error: error.details});
        else reply(200, {ids: found.ids, scores: found.scores});
    });
});
server.listen(Number(port), "127.0.0.1", () => console.log(`http://127.0.0.1:${server.address().port}`));
