#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""`mcomp web`: access control and the correctness of its API. The page itself is tested in test/platform/web."""

import contextlib
import http.client
import json
import os
import re
import ssl
import stat
import tempfile
import unittest
import urllib.parse

from lib import case
from lib.certificates import Authority
from lib.grid import Grid
from lib.python_client import mcomp
from lib.snapshots import take
from lib.waiting import PATIENCE_S, wait_until
from lib.web import Web

PAGE, NEVER, UNKNOWN = 4096, 254, 255


def read_bytes(web: Web, **query: str) -> bytes:
    """Requests pages until the first one is available. The page's server gives a node only a second to respond."""
    return wait_until(lambda: (found := web.get("bytes", **query))[0] and found, what="the bytes")


class AccessControl(unittest.TestCase):
    def test_requests_need_the_token_and_a_local_host(self):
        with Grid() as grid, Web(grid) as web:
            self.assertRegex(web.address, rf"^http://127\.0\.0\.1:{web.port.number}/#token=[0-9a-f]{{32}}$")
            host = f"127.0.0.1:{web.port.number}"
            for expected, path, headers in (
                (200, "/api/grid", {}),
                (200, "/api/grid", {"Host": f"localhost:{web.port.number}"}),
                (200, "/", {"X_Mcomp_Token": None}),
                (401, "/api/grid", {"X_Mcomp_Token": None}),
                (401, "/api/grid", {"X_Mcomp_Token": ""}),
                (401, "/api/grid", {"X_Mcomp_Token": web.token[:-1] + ("0" if web.token[-1] != "0" else "1")}),
                (403, "/api/grid", {"Host": f"example.org:{web.port.number}"}),
                (403, "/", {"Host": "127.0.0.1.example.org"}),
                (403, "/", {"Host": "example.org", "X_Forwarded_Host": host}),
                (403, "/", {"Host": "localhost:1@example.org"}),
                *(
                    (200, "/api/grid", {"Host": tunnel})
                    for tunnel in ("localhost", "127.0.0.1:1", "[::1]:8000", "192.0.2.7:80")
                ),
                (404, "/api/nothing", {}),
                (404, "/etc/passwd", {}),
                (404, "/../mcomp.cfg", {}),
            ):
                with self.subTest(path=path, headers=headers):
                    status, body, _ = web.ask(path, **headers)
                    self.assertEqual(status, expected, body)
            self.assertEqual(web.ask("/api/snapshot", "POST", Origin=f"http://{host}")[0], 403)  # read-only
            self.assertEqual(web.ask("/api/snapshot")[0], 403)
            self.assertEqual(web.ask("/api/grid", "DELETE")[0], 405)
            self.assertEqual(web.ask("/api/grid", "POST")[0], 405)
            policy = web.ask("/")[2]["Content-Security-Policy"]
            self.assertIn("default-src 'none'", policy)
            self.assertNotIn("unsafe", policy)

    def test_cross_origin_requests_cannot_change_anything(self):
        with Grid(snapd=True) as grid, Web(grid, "--write") as web:
            self.assertEqual(web.ask("/api/snapshot", "POST", Origin="http://example.org")[0], 403)
            self.assertEqual(web.ask("/api/snapshot", "POST", Origin="null")[0], 403)
            self.assertEqual(web.json("snapshots"), [])
            self.assertEqual(web.ask("/api/snapshot", "POST", Origin=f"http://127.0.0.1:{web.port.number}")[0], 200)
            self.assertEqual(len(web.json("snapshots")), 1)

    def test_changes_through_a_proxy(self) -> None:
        """Status 400 means that the request was admitted: it lacks its arguments."""
        public = "https://tools.example.org"
        with Grid() as grid, Web(grid, "--write") as web:
            for expected, headers in (
                (400, {"Origin": public, "Sec_Fetch_Site": "same-origin"}),
                (400, {"Origin": public, "X_Forwarded_Host": "tools.example.org"}),
                (400, {"Origin": public, "X_Mcomp_Host": "tools.example.org"}),
                (400, {"Origin": "http://localhost:9", "Host": "localhost:9"}),
                (403, {"Origin": public}),
                (403, {"Origin": "http://localhost:8", "Host": "localhost:9"}),
                (403, {"Origin": public, "Sec_Fetch_Site": "same-site", "X_Mcomp_Host": "tools.example.org"}),
                (403, {"Sec_Fetch_Site": "cross-site"}),
                (401, {"Sec_Fetch_Site": "same-origin", "X_Mcomp_Token": None}),
            ):
                with self.subTest(headers=headers):
                    self.assertEqual(web.ask("/api/retry", "POST", **headers)[0], expected)
            status, _, headers = web.ask("/api/retry", "OPTIONS", Origin=public, Access_Control_Request_Method="POST")
            self.assertEqual((status, headers["Access-Control-Allow-Origin"]), (405, None))
            self.assertIn(b"--url", web.ask("/", Host="tools.example.org")[1])

    def test_proxy_that_forwards_its_host_and_path(self) -> None:
        with Grid() as grid, Web(grid, "--write", "--url", "https://tools.example.org:443/grid/") as web:
            self.assertEqual(web.address, f"https://tools.example.org/grid/#token={web.token}")
            for path in ("/grid/", "/grid/main.js", "/grid/api/grid", "/api/grid"):
                self.assertEqual(web.ask(path, Host="tools.example.org")[0], 200, path)
            self.assertEqual(web.ask("/grid/", Host="other.example.org")[0], 403)
            self.assertEqual(web.ask("/grid/api/retry", "POST", Origin="https://tools.example.org")[0], 400)
            self.assertEqual(web.ask("/grid/api/retry", "POST", Origin="http://tools.example.org")[0], 403)
            for url in (
                "tools.example.org",
                "https://",
                "https://a/b?c",
                "https://a:x/",
                "ftp://a/",
                "https://a/" + "x" * 1000,
            ):
                self.assertIn(b"is not a valid address", grid.mcomp("web", "--url", url, check=False).stderr, url)

    def test_a_restricted_user_sees_the_permitted_part(self) -> None:
        with Grid(segment_size="4MiB", tls=True, start=False) as grid:
            grid.write_config(**{'user "app"': 'read = "0..1MiB"'})
            grid.start()
            grid.mcomp("write", str(255 * PAGE), "--text", "mine")
            with Web(grid, environment=grid.authorities[grid.name].user("app").environment()) as web:
                shades = wait_until(
                    lambda: (found := web.get("map", cell=PAGE, by="time", tiles="0:0-3"))[0] == NEVER and found,
                    what="the map",
                )
                self.assertLess(shades[255], NEVER)
                self.assertEqual(set(shades[256:]), {UNKNOWN})
                pages = read_bytes(web, pages="255-256")
                self.assertEqual((pages[1:5], pages[1 + PAGE]), (b"mine", 0))
                self.assertIn("monitor = true", web.ask("/api/clients")[2]["X-Mcomp-Warning"])
                web.json("seconds")
                self.assertEqual(set(web.json("history", seconds=60)["activity"]), {None})

    def test_other_users_cannot_read_the_past_of_a_secured_grid(self):
        """The past is served without TLS, on a Unix socket in a directory that other users cannot enter."""
        with (
            tempfile.TemporaryDirectory(prefix="mcomp-test-", dir="/tmp") as directory,
            Grid(segment_size="4MiB", tls=True, snapd=True) as grid,
            Web(grid, environment={"TMPDIR": directory}) as web,
        ):
            grid.mcomp("dict", "put", "sessions", "ana", "before")
            grid.mcomp("snapshot", "now")
            grid.mcomp("dict", "put", "sessions", "ana", "behind")
            name = web.json("snapshots")[0]["file"]
            self.assertEqual(json.loads(web.get("dict", name="sessions", at=name))["value"], "before")
            self.assertEqual(read_bytes(web, pages="0", at=name)[0], 1)
            (own,) = os.listdir(directory)
            self.assertEqual(stat.S_IMODE(os.stat(f"{directory}/{own}").st_mode), 0o700)
            sockets = [
                path
                for path in os.listdir(f"{directory}/{own}")
                if stat.S_ISSOCK(os.stat(f"{directory}/{own}/{path}").st_mode)
            ]
            self.assertEqual(len(sockets), 1)

    def test_remote_access_needs_tls(self):
        with Grid() as grid, tempfile.TemporaryDirectory(prefix="mcomp-test-") as directory:
            done = grid.mcomp("web", "--listen", "0.0.0.0:7180", check=False)
            self.assertEqual(done.returncode, 1)
            self.assertIn(b"needs TLS: give a certificate with --cert and --key, or listen at 127.0.0.1", done.stderr)
            with Web(grid, "--plain-http", host="0.0.0.0") as web:
                self.assertRegex(web.address, "^http://localhost:.*#token=")
            node = Authority(directory, "web").node(0)
            with Web(grid, "--cert", node.cert, "--key", node.key, host="0.0.0.0") as web:
                self.assertRegex(web.address, "^https://localhost:")
                context = ssl.create_default_context(cafile=node.ca)
                context.check_hostname = False
                connection = http.client.HTTPSConnection("localhost", web.port.number, context=context)
                with contextlib.closing(connection):
                    connection.request("GET", "/api/grid", headers={"X-Mcomp-Token": web.token})
                    self.assertEqual(json.load(connection.getresponse())["nodes"], 1)

    def test_renewed_certificate_is_served(self) -> None:
        with Grid() as grid:
            authority = Authority(grid.path("web"), "web")
            node = authority.node(0)
            with Web(grid, "--cert", node.cert, "--key", node.key) as web:
                address = ("127.0.0.1", web.port.number)
                old = ssl.get_server_certificate(address)
                authority.node(0, first_day=-3, last_day=-1)
                self.assertTrue(any("has expired" in line for line in web.process.stderr))
                self.assertEqual(ssl.get_server_certificate(address), old)
                authority.node(0)
                wait_until(lambda: ssl.get_server_certificate(address) != old, what="the new certificate")


class Api(unittest.TestCase):
    def test_invalid_requests(self):
        with Grid(nodes=2) as grid, Web(grid) as web:
            for path, message in (
                ("map", "cell: use a power of 2"),
                ("map?cell=4095&by=time&tiles=0:0", "cell: use a power of 2"),
                ("map?cell=4096&by=x&tiles=0:0", "by: use"),
                ("map?cell=4096&by=time&tiles=2:0", "tiles: use"),
                ("map?cell=4096&by=time&tiles=0:5-4", "tiles: use"),
                ("map?cell=4096&by=time&tiles=0:0-99999999999999999999", "tiles: use"),
                ("map?cell=4096&by=time&tiles=1:0,0:0", "tiles: use"),
                ("map?cell=4096&by=time&tiles=", "tiles: use"),
                ("map?cell=4096&by=time&tiles=0:0,", "tiles: use"),
                ("bytes?pages=-1", "pages: use"),
                ("bytes?pages=0-100000000", "pages: use"),
                ("bytes", "pages: use"),
                ("bytes?pages=18446744073709551615", "pages"),
                ("dict", "name is missing"),
                ("dict?name=a%00b", "name is missing, or is not a string"),
                ("regions?at=..%2Fx", "at: use the name of a snapshot"),
                ("rows?name=a", "kind: use"),
                ("rows?kind=log", "name is missing"),
                ("rows?kind=log&name=a&cursor=-1", "cursor: use"),
                ("rows?kind=dict&name=a&prefix=x", "prefix: use"),
                ("rows?kind=jobs&name=a&state=x", "state: use"),
                ("rows?kind=jobs&name=a&id=0", "id: use"),
                ("history?seconds=x", "seconds: use"),
                ("moment", "at is missing"),
                ("map?cell=4096&by=time&tiles=0:0&after=-1", "after: use"),
            ):
                with self.subTest(path=path):
                    status, body, _ = web.ask(f"/api/{path}")
                    self.assertEqual(status, 400, body)
                    self.assertIn(message, json.loads(body)["error"])

    def test_map_shows_writes_and_unreachable_nodes(self):
        with Grid(nodes=2, segment_size="2MiB") as grid, Web(grid) as web:
            grid.mcomp("write", str(5 * PAGE), "--text", "hello")

            def shades(by="time"):
                return web.get("map", cell=PAGE, by=by, tiles="0:0-1,1:0")

            found = wait_until(
                lambda: (now := shades())[5] != NEVER and UNKNOWN not in now and now, what="the write in the map"
            )
            self.assertEqual(len(found), 3 * 256)
            self.assertGreater(found[5], 180)  # written just now
            self.assertEqual(set(found[6:256]), {NEVER})
            wait_until(
                lambda: grid.mcomp("write", str(5 * PAGE), "--text", "again") and shades("writes")[5] != NEVER,
                what="a rate",
            )
            grid.kill(1)
            wait_until(
                lambda: set((now := shades())[512:]) == {UNKNOWN} and UNKNOWN not in now[:512],
                what="only node 1 to be unknown",
            )
            pages = read_bytes(web, pages="5,512")
            self.assertEqual((pages[0], pages[1 + PAGE]), (1, 0))
            grid.restart(1)
            wait_until(lambda: UNKNOWN not in shades(), what="the node again")

    def test_names_and_keys_are_not_parsed_as_options_or_markup(self):
        key, value = "--help <b>\u202e\n", "<script>alert(1)</script>"
        with Grid(segment_size="4MiB") as grid, Web(grid) as web:
            grid.mcomp("dict", "put", "--", "sessions", key, value)
            self.assertEqual(json.loads(web.get("dict", name="sessions"))["key"], key)
            self.assertEqual(web.json("entry", name="sessions", key=key)["value"], value)
            status, body, headers = web.ask("/api/dict?name=" + urllib.parse.quote("<img src=x onerror=alert(1)>"))
            self.assertEqual(
                (status, headers["Content-Type"], headers["X-Content-Type-Options"]),
                (502, "application/json", "nosniff"),
                body,
            )

    def test_long_list_is_truncated(self):
        with Grid(segment_size="16MiB") as grid, Web(grid) as web:
            grid.mcomp(
                "dict",
                "load",
                "many",
                "-",
                stdin=b"".join(b'{"key":"%d","type":"text","value":"%s"}\n' % (i, b"x" * 900) for i in range(600)),
            )
            _, body, headers = web.ask("/api/dict?name=many")
            self.assertEqual(headers["X-Mcomp-Cut"], "1")
            self.assertGreater(len(body), 250000)

    def read_pages(self, web: Web, **query: str) -> list[dict]:
        page = web.json("rows", **query)
        rows = page["rows"]
        while page["next"]:
            page = web.json("rows", cursor=page["next"], **query)
            rows += page["rows"]
        return rows

    def test_every_entry_is_reachable_at_any_length(self) -> None:
        with (
            Grid(segment_size="32MiB") as grid,
            Web(grid) as web,
            mcomp.Grid(grid.config, timeout=PATIENCE_S) as client,
        ):
            entries, traces = client.dict("entries"), client.log("traces")
            for i in range(250):
                entries[f"key {i}"] = i
                traces.append(f"{i + 1} " + "x" * 3000)
            entries.update({"long": "ä" * 200000, "exact": 2**63 - 1, "json": [2**53 + 1], b"\xff\0": b"\xfe"})
            rows = {row["key"]: row for row in self.read_pages(web, kind="dict", name="entries")}
            self.assertEqual(len(rows), 254)
            self.assertEqual(
                [rows[key]["value"] for key in ("long", "exact", "json", "\\xff\\x00")],
                ["ä" * 150 + "…", str(2**63 - 1), f"[{2**53 + 1}]", "\\xfe"],
            )
            for key, value in (("long", "ä" * 200000), ("\\xff\\x00", "\\xfe")):
                self.assertEqual(
                    web.json("rows", kind="dict", name="entries", id=rows[key]["id"])["rows"][0]["value"], value
                )
            self.assertEqual(web.json("rows", kind="dict", name="entries", id="00")["rows"], [])
            for prefix in ("key 1", "key 24", "none"):
                self.assertCountEqual(
                    [
                        row["key"]
                        for row in self.read_pages(web, kind="dict", name="entries", prefix=prefix.encode().hex())
                    ],
                    [key for key in rows if key.startswith(prefix)],
                )
            self.assertEqual(
                [int(row["id"]) for row in self.read_pages(web, kind="log", name="traces")], list(range(250, 0, -1))
            )
            self.assertEqual(
                [row["value"] for row in web.json("rows", kind="log", name="traces", id=7)["rows"]], ["7 " + "x" * 3000]
            )
            self.assertEqual(web.json("rows", kind="log", name="traces", id=251)["rows"], [])

    def test_failed_jobs_come_first_and_are_complete(self) -> None:
        with (
            Grid(segment_size="128MiB") as grid,
            Web(grid) as web,
            mcomp.Grid(grid.config, timeout=PATIENCE_S) as client,
        ):
            mails = client.jobs("mails", attempts=1)
            for i in range(250):
                mails.put(f"job {i}")
            for _ in range(130):
                mails.take(wait=PATIENCE_S).retry()
            rows = self.read_pages(web, kind="jobs", name="mails")
            self.assertEqual(
                [(int(row["id"]), row["state"]) for row in rows],
                [(n, "failed" if n <= 130 else "waiting") for n in range(1, 251)],
            )
            self.assertEqual(len(self.read_pages(web, kind="jobs", name="mails", state="waiting")), 120)
            numbers = [mails.put("x" * 1000000) for _ in range(20)]
            page = web.json("rows", kind="jobs", name="mails", state="taken")
            self.assertEqual(
                (page["rows"], page["counts"]), ([], {"failed": 130, "taken": 0, "waiting": 140, "delayed": 0})
            )
            page = web.json("rows", kind="jobs", name="mails", state="waiting", cursor=0)
            self.assertLess(page["scanned"], 140, "a long queue is not scanned to its end")
            self.assertGreater(page["pause_ms"], 60000, "nor at each refresh")
            self.assertEqual(len(self.read_pages(web, kind="jobs", name="mails", state="failed")), 130)
            self.assertEqual(
                len(web.json("rows", kind="jobs", name="mails", id=numbers[-1])["rows"][0]["value"]), 1000000
            )
            many = client.jobs("many", attempts=1)
            for _ in range(250):
                many.put("x" * 2560)
                many.take(wait=PATIENCE_S).retry()
            many.put("waiting")
            self.assertLess(web.json("rows", kind="jobs", name="many")["pause_ms"], 1100, "only 100 are fetched")
            rows = self.read_pages(web, kind="jobs", name="many")
            self.assertCountEqual([int(row["id"]) for row in rows], range(1, 252))

    def test_failed_jobs_are_retried_and_removed(self) -> None:
        with Grid(segment_size="8MiB") as grid, Web(grid, "--write") as web, Web(grid) as read_only:

            def post(path: str, server: Web = web, origin: str = "127.0.0.1") -> tuple[int, bytes]:
                return server.ask(f"/api/{path}", "POST", Origin=f"http://{origin}:{server.port.number}")[:2]

            def fail(count: int) -> None:
                grid.mcomp("jobs", "work", "mails", "--count", count, "--", "sh", "-c", "cat >&2; exit 1")

            def states() -> dict[str, str]:
                return {row["id"]: row["state"] for row in web.json("rows", kind="jobs", name="mails")["rows"]}

            for value in "abcd":
                grid.mcomp("jobs", "put", "mails", value, "--key", f"key {value}", "--attempts", 1)
            fail(3)
            (row,) = web.json("rows", kind="jobs", name="mails", id=2)["rows"]
            self.assertEqual(
                (row["error"], row["job_key"], row["failed_at_ms"] > 0), ("exit status 1: b", "key b", True)
            )
            for path in (
                "remove-failed?name=mails&number=1",
                "select-failed?name=mails",
                "remove-all-failed?selection=1",
                "retry-all-failed?selection=1",
            ):
                self.assertEqual(
                    [post(path, read_only)[0], post(path, origin="example.org")[0], web.ask(f"/api/{path}")[0]],
                    [403, 403, 405],
                )
            token = web.json("rows", kind="jobs", name="mails", id=1)["rows"][0]["token"]
            self.assertEqual(post("remove-failed?name=mails&number=1")[0], 400)
            self.assertEqual(
                [post(f"remove-failed?name=mails&number={number}&token={token}")[0] for number in (4, "", "--all", 1)],
                [503, 400, 400, 200],
            )
            self.assertEqual(states(), {"2": "failed", "3": "failed", "4": "waiting"})
            first, stale = (json.loads(post("select-failed?name=mails")[1])["selection"] for _ in range(2))
            self.assertEqual(json.loads(post(f"retry-all-failed?selection={first}")[1]), {"retried": 2, "skipped": 0})
            self.assertEqual(post(f"retry-all-failed?selection={first}")[0], 400, "a selection is used once")
            fail(2)
            self.assertEqual(json.loads(post(f"remove-all-failed?selection={stale}")[1]), {"removed": 0, "skipped": 2})
            last = json.loads(post("select-failed?name=mails")[1])["selection"]
            self.assertEqual(json.loads(post(f"remove-all-failed?selection={last}")[1])["removed"], 2)
            self.assertEqual(list(states().values()), ["waiting"])
            grid.mcomp("jobs", "drop", "mails")
            grid.mcomp("jobs", "put", "mails", "successor", "--attempts", 1)
            fail(1)
            for path in ("retry", "remove-failed"):
                self.assertIn(b"nothing was changed", post(f"{path}?name=mails&number=1&token={token}")[1])
            (row,) = web.json("rows", kind="jobs", name="mails", id=1)["rows"]
            self.assertEqual(post(f"retry?name=mails&number=1&token={row['token']}")[0], 200)
            self.assertEqual(states(), {"1": "waiting"})

    def test_outage_is_recorded_and_leaves_no_stale_responses(self) -> None:
        with Grid(segment_size="4MiB") as grid, Web(grid) as web:

            def outages() -> list[dict]:
                return [event for event in web.json("history", seconds=600)["events"] if event["outage"]]

            def states() -> set[str]:
                return {finding["state"] for finding in web.json("doctor") if finding["check"] == "servers"}

            wait_until(lambda: states() == {"ok"}, what="a healthy grid")
            grid.kill(0)
            wait_until(lambda: outages() and outages()[0]["to_age_ms"] < outages()[0]["from_age_ms"], what="the outage")
            self.assertEqual(outages()[0]["text"], "node 0 down")
            wait_until(lambda: states() == {"bad"}, what="the finding")
            grid.restart(0)
            wait_until(lambda: web.json("seconds")["seconds"][-1]["nodes"][0]["state"] == "up", what="the node")
            self.assertEqual(states(), {"ok"})
            self.assertTrue(any(value is not None for value in web.json("history", seconds=600)["activity"]))

    def test_the_start_of_a_grid_is_no_outage(self) -> None:
        with Grid(segment_size="4MiB", start=False) as grid, Web(grid) as web:
            wait_until(lambda: web.json("history", seconds=600)["events"], what="the missing node")
            grid.start()
            wait_until(
                lambda: not any(event["outage"] for event in web.json("history", seconds=600)["events"]),
                what="a timeline without outages",
            )

    def test_reads_from_a_snapshot(self):
        with Grid(nodes=2, segment_size="2MiB", snapd=True) as grid, Web(grid, "--write") as web:
            grid.mcomp("write", "4096", "--text", "before")
            grid.mcomp("region", "create", "old", "64KiB")
            grid.mcomp("snapshot", "now")
            name = wait_until(lambda: web.json("snapshots"), what="the snapshot")[0]["file"]
            grid.mcomp("write", "4096", "--text", "behind")
            grid.mcomp("region", "create", "new", "64KiB")
            self.assertEqual(read_bytes(web, pages="1")[1:7], b"behind")
            self.assertEqual(read_bytes(web, pages="1", at=name)[1:7], b"before")
            self.assertEqual([region["name"] for region in web.json("regions", at=name)["regions"]], ["old"])
            status, body, _ = web.ask("/api/regions?at=" + re.sub("000001", "000009", name))
            self.assertEqual(status, 503, body)

    def test_queues_and_logs_from_a_snapshot(self) -> None:
        with Grid(segment_size="8MiB", snapd=True) as grid, Web(grid) as web:

            def add(value: str) -> None:
                grid.mcomp("jobs", "put", "mails", value)
                grid.mcomp("log", "append", "mails", value)

            add("before")
            name = take(grid)["take_snapshot"]["file"]
            add("after")
            for kind in ("jobs", "log"):
                self.assertEqual(
                    [row["value"] for row in web.json("rows", kind=kind, name="mails", at=name)["rows"]], ["before"]
                )
                self.assertEqual(len(web.json("rows", kind=kind, name="mails")["rows"]), 2)
            self.assertAlmostEqual(
                web.json("moment", at=name)["time_ms"], web.json("snapshots")[0]["header"]["cut_utc_ns"] / 1e6, delta=2
            )
            self.assertEqual(web.json("journal"), {"start_ms": 0})

    def test_comparison_of_two_snapshots(self):
        markup = "<b>\u202e"
        with Grid(nodes=2, segment_size="4MiB", snapd=True) as grid, Web(grid) as web:

            def take_snapshot():
                return take(grid)["take_snapshot"]["file"]

            for name in ("busy", "quiet", "old"):
                grid.mcomp("region", "create", name, "64KiB")
            for key in ("changed", "gone", "same"):
                grid.mcomp("dict", "put", "sessions", key, "before")
            earlier = take_snapshot()
            grid.mcomp("write", "busy", "--text", "1")
            first = take_snapshot()
            grid.mcomp("write", "busy", "--text", "2")
            grid.mcomp("write", "quiet+4090", "--text", "hello, world")
            grid.mcomp("region", "drop", "old")
            grid.mcomp("region", "create", "young", "64KiB")
            grid.mcomp("dict", "put", "sessions", "changed", markup)
            grid.mcomp("dict", "remove", "sessions", "gone")
            grid.mcomp("dict", "put", "sessions", "new", "here")
            last = take_snapshot()
            two = {"from": first, "to": last}

            found = {region["name"]: region for region in web.json("changes", usual=earlier, **two)["regions"]}
            self.assertEqual(
                {name: region["state"] for name, region in found.items()},
                {"busy": "there", "quiet": "there", "dict/sessions": "there", "old": "gone", "young": "new"},
            )
            self.assertEqual(
                [
                    (found[name]["bytes"], found[name]["pages"], found[name]["usual_pages"])
                    for name in ("busy", "quiet")
                ],
                [(1, 1, 1), (12, 2, 0)],
            )
            self.assertEqual(web.json("changes", **two)["has_usual"], False)

            (quiet,) = (region for region in web.json("regions")["regions"] if region["name"] == "quiet")
            locations = web.json("places", name="quiet", **two)["places"]
            self.assertEqual(
                [
                    (
                        int(place["address_str"]) - int(quiet["address_str"]),
                        place["before"],
                        bytes.fromhex(place["after"]),
                    )
                    for place in locations
                ],
                [(4090, "", b"hello,"), (4096, "", b" world")],
            )

            keys = web.json("keys", name="sessions", **two)
            self.assertEqual(
                {entry["key"]: (entry["before"], entry["after"]) for entry in keys["entries"]},
                {"changed": ("before", markup), "gone": ("before", None), "new": (None, "here")},
            )
            self.assertEqual([keys[kind] for kind in ("changed", "new", "gone", "same")], [1, 1, 1, 1])

            page = int(quiet["address_str"]) // PAGE
            shades = web.get("map", cell=PAGE, tiles=f"{page // 1024}:{page % 1024 // 256}", **two)
            self.assertEqual(
                [i for i, shade in enumerate(shades) if shade != NEVER and i // 16 == page % 256 // 16],
                [page % 256, page % 256 + 1],
            )
            for path, values, code in (
                ("changes", {"from": first}, 400),
                ("changes", {"from": first, "to": "../x"}, 400),
                ("places", two, 400),
                ("places", {**two, "name": "x"}, 503),
                ("keys", two, 400),
                ("keys", {**two, "name": "x"}, 503),
            ):
                status, body, _ = web.ask(f"/api/{path}?{urllib.parse.urlencode(values)}")
                self.assertEqual(status, code, (path, body))
                self.assertIn("error", json.loads(body))

    def test_dictionary_on_several_nodes_is_compared_and_restored_completely(self):
        with Grid(nodes=3, segment_size="8MiB", snapd=True) as grid, Web(grid, "--write") as web:

            def load(keys, value):
                grid.mcomp(
                    "dict",
                    "load",
                    "visitors",
                    "-",
                    stdin=b"".join(b'{"key":"%d","value":"%s"}\n' % (key, value) for key in keys),
                )

            grid.mcomp("dict", "create", "--nodes", "all", "visitors")
            load(range(40), b"before")
            first = take(grid)["take_snapshot"]["file"]
            load(range(0, 40, 4), b"after")
            keys = web.json("keys", name="visitors", **{"from": first, "to": take(grid)["take_snapshot"]["file"]})
            self.assertEqual([keys[kind] for kind in ("changed", "new", "gone", "same")], [10, 0, 0, 30])
            status, body, _ = web.ask(
                f"/api/restore-region?name=dict/visitors&at={first}",
                "POST",
                Origin=f"http://127.0.0.1:{web.port.number}",
            )
            self.assertEqual(status, 200, body)
            self.assertEqual(grid.mcomp("dict", "list", "visitors").stdout.count(b"before"), 40)

    @unittest.skipIf(
        os.environ.get("MCOMP_SANITIZE") == "thread",
        "with ThreadSanitizer, a restore needs most of the page's timeout in CPU time",
    )
    def test_a_snapshot_is_downloaded_and_restored(self):
        with Grid(segment_size="4MiB", snapd=True) as grid, Web(grid, "--write") as web:
            origin = {"Origin": f"http://127.0.0.1:{web.port.number}"}
            grid.mcomp("write", "4096", "--text", "before")
            grid.mcomp("dict", "put", "sessions", "ana", "before")
            grid.mcomp("snapshot", "now")
            snapshot = web.json("snapshots")[0]
            path = web.json("ticket", at=snapshot["file"])["path"]
            status, body, headers = web.ask(path, X_Mcomp_Token=None)
            self.assertEqual((status, len(body)), (200, snapshot["bytes"]))
            self.assertEqual(headers["Content-Disposition"], f'attachment; filename="{snapshot["file"]}"')
            with tempfile.NamedTemporaryFile(suffix=".mcsnap") as file:
                file.write(body)
                file.flush()
                self.assertEqual(grid.mcomp("snapshot", "read", file.name, "4096", "6").stdout, b"before")
            self.assertEqual(web.ask(path, X_Mcomp_Token=None)[0], 404)  # a ticket works only once
            self.assertEqual(web.ask("/files/", X_Mcomp_Token=None)[0], 404)

            grid.mcomp("write", "4096", "--text", "behind")
            grid.mcomp("dict", "put", "sessions", "ana", "behind")
            for query in (f"restore-region?name=dict/sessions&at={snapshot['file']}", f"restore?at={snapshot['file']}"):
                self.assertEqual(web.ask(f"/api/{query}", "POST", Origin="http://example.org")[0], 403)
                self.assertEqual(web.ask(f"/api/{query}")[0], 405)
            status, body, _ = web.ask(f"/api/restore-region?name=dict/sessions&at={snapshot['file']}", "POST", **origin)
            self.assertEqual(status, 200, body)
            self.assertEqual(grid.mcomp("dict", "get", "sessions", "ana").stdout.strip(), b"before")
            self.assertEqual(grid.mcomp("read", "4096", "6").stdout, b"behind")
            self.assertEqual(web.ask("/api/restore?at=%2Fetc%2Fpasswd", "POST", **origin)[0], 400)
            # A node syncs its state file during a restore, which can take a busy disk longer than the page's timeout.
            for _ in range(5):
                status, body, _ = web.ask(f"/api/restore?at={snapshot['file']}", "POST", **origin)
                if b"DEADLINE_EXCEEDED" not in body:
                    break
            self.assertEqual(status, 200, body)
            self.assertEqual(grid.mcomp("read", "4096", "6").stdout, b"before")

    def test_samples_arrive_one_second_at_a_time(self):
        with Grid() as grid, Web(grid) as web:

            def poll_twice():
                """The second response has more samples if this process was held up in between."""
                first = web.json("seconds")
                later = web.json("seconds", **{"from": first["next"]})
                return first["seconds"] and len(later["seconds"]) == 1 and (first, later)

            first, later = wait_until(poll_twice, what="a single sample")
            self.assertEqual(later["problem"], "")
            self.assertGreater(int(later["seconds"][0]["time_ns_str"]), int(first["seconds"][-1]["time_ns_str"]))


if __name__ == "__main__":
    case.main()
