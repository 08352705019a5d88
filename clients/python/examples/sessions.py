# SPDX-License-Identifier: Apache-2.0
"""A web service that stores its sessions in the grid. Start it on several ports: all processes share the sessions, and
any of them may be killed.

    python3 sessions.py PORT
"""

import re
import secrets
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import mcomp

sessions = mcomp.Grid().dict("sessions", expire=30 * 60)  # maps a session id to its number of visits


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        cookie = re.search("session=([0-9a-f]{32})", self.headers.get("Cookie", ""))
        known = cookie and sessions.renew(cookie[1])
        # never accept an id that the visitor made up
        session = cookie[1] if cookie and known else secrets.token_hex(16)
        text = f"visit {sessions.add(session)}\n".encode()
        self.send_response(200)
        self.send_header("Set-Cookie", f"session={session}; HttpOnly; SameSite=Lax")
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)


ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
