// SPDX-License-Identifier: Apache-2.0
// A web service that keeps its sessions in the grid. Start it on several ports: each process knows all visitors, and
// any of them may be killed.
//
//     node sessions.mjs PORT
import {randomBytes} from "node:crypto";
import {createServer} from "node:http";
import {Grid} from "mcomp";

const grid = await Grid.open();
const sessions = grid.dict("sessions", {expireMs: 30 * 60 * 1000}); // maps a session id to its number of visits

createServer(async (request, response) => {
    try {
        let session = /session=([0-9a-f]{32})/.exec(request.headers.cookie ?? "")?.[1];
        if (!session || !(await sessions.renew(session)))
            // never accept an id that the visitor chose
            session = randomBytes(16).toString("hex");
        const visits = await sessions.add(session);
        response.setHeader("Set-Cookie", `session=${session}; HttpOnly; SameSite=Lax`);
        response.end(`visit ${visits}\n`);
    } catch (error) {
        console.error(error);
        response.writeHead(503).end("try again later\n");
    }
}).listen(Number(process.argv[2]), "127.0.0.1");
