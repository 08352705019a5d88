# SPDX-License-Identifier: Apache-2.0
"""usage: visits_site.py CONFIG

A Django site that counts each session's visits, and its own connections to the grid. It prints its port, and serves
each request in a new thread. Its cache and session settings are those of the manual."""

import pathlib
import re
import socketserver
import sys
from wsgiref import simple_server

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

from lib.waiting import PATIENCE_S

import mcomp

PAGE = pathlib.Path(__file__).resolve().parents[4] / "docs" / "use" / "django.md"


class Connections(mcomp.Hook):
    count = 0

    def connection_made(self, grid, node, address):
        Connections.count += 1


class Server(socketserver.ThreadingMixIn, simple_server.WSGIServer):
    pass


def count_visit(request):
    request.session["visits"] = request.session.get("visits", 0) + 1
    request.session.save()
    return HttpResponse(f"visit {request.session['visits']}, {Connections.count} connections")


urlpatterns = [path("", count_visit)]

if __name__ == "__main__":
    manual = {}
    exec("".join(re.findall(r"^```python\n(.*?)^```$", PAGE.read_text(encoding="utf-8"), re.S | re.M)), {}, manual)
    for cache in manual["CACHES"].values():
        cache["LOCATION"] = sys.argv[1]
        cache.setdefault("OPTIONS", {}).update(timeout=PATIENCE_S, connect_timeout=PATIENCE_S, hooks=[Connections()])
    settings.configure(
        ROOT_URLCONF=__name__,
        SECRET_KEY="test",
        ALLOWED_HOSTS=["127.0.0.1"],
        MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
        **manual,
    )
    server = simple_server.make_server("127.0.0.1", 0, get_wsgi_application(), Server)
    print(server.server_port, flush=True)
    server.serve_forever()
