#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests the Helm chart without a cluster: what it renders, what it refuses, and the scripts of its Jobs."""

import base64
import copy
import json
import os
import re
import tempfile
import unittest
from pathlib import Path
from typing import Any

from chart import CHART, CommandError, Objects, get_config, get_pod, helm, render, run
from lib import case
from lib.grid import program
from mock_api import MockApi

OPTIONS = {name: {"enabled": True} for name in ("web", "prometheus", "backup")}
CLAIM = {"apiVersion": "v1", "kind": "PersistentVolumeClaim"}
CLAIMS = "grid/persistentvolumeclaims"


class ChartCase(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory(prefix="mcomp-test-")
        self.addCleanup(directory.cleanup)
        self.directory = Path(directory.name)

    def mcomp(self, config: str, *arguments: str) -> str:
        (self.directory / "mcomp.cfg").write_text(config)
        return run(program("mcomp"), *arguments, cwd=self.directory, env={"XDG_CONFIG_HOME": self.directory})


class Templates(ChartCase):
    def test_lint(self) -> None:
        self.assertIn("0 chart(s) failed", helm("lint", "--strict", CHART, values=OPTIONS))

    def test_the_configuration_is_that_of_init(self) -> None:
        hosts = [f"mcomp-{i}.mcomp.grid.svc" for i in range(3)]
        for size in ("4GiB", "64MiB", "32GiB", "256GiB")[: case.scale(4, least=2)]:
            self.mcomp("", "init", "--production", size, "--name", "mcomp", "--size", size, *hosts)
            expected = self.mcomp((self.directory / size / "mcomp.cfg").read_text(), "config", "check")
            objects = render(size=size, maxPods=3, config={"server": {"io_threads": "auto"}})
            self.assertEqual(self.mcomp(get_config(objects), "config", "check"), expected)

    def test_pods_get_what_init_asks_for(self) -> None:
        tuned = {"server": {"io_threads": "auto", "workers": 8, "max_message": "32Mi"}, "snapshot": {"keep_daily": 7}}
        for values in ({"pods": 9}, {"pods": 5, "maxPods": 5, "size": "5001Mi", "config": tuned}):
            objects = render(**values)
            printed = self.mcomp(get_config(objects), "init", "--production", ".")
            needs = re.findall(r"(\d+) MiB in /dev/shm\s+\((\S+) GiB of memory in all, and (\S+) GiB", printed)
            shm, memory, disk = (max(map(float, column)) for column in zip(*needs))
            pod = get_pod(objects["StatefulSet/mcomp"])
            claim = objects["StatefulSet/mcomp"]["spec"]["volumeClaimTemplates"][0]["spec"]
            for given, needed in (
                (pod["volumes"][-1]["emptyDir"]["sizeLimit"].removesuffix("Mi"), shm),
                (pod["containers"][0]["resources"]["limits"]["memory"].removesuffix("Mi"), memory * 1024),
                (claim["resources"]["requests"]["storage"].removesuffix("Gi"), disk),
            ):
                self.assertTrue(needed <= int(given) <= 1.2 * needed, (values, given, needed))

    def test_only_settings_restart_pods(self) -> None:
        before = render()["StatefulSet/mcomp"]["spec"]
        self.assertEqual(render(pods=7, **OPTIONS)["StatefulSet/mcomp"]["spec"], {**before, "replicas": 7})
        for lease in (True, False):
            self.assertNotEqual(render(readLease=lease)["StatefulSet/mcomp"]["spec"], before)

    def test_values_reach_the_configuration_as_written(self) -> None:
        text = 'a" } user "b" { write = all } #\\ {{ .x }} $(x)'
        users = {"app": {"enabled": False}, "shop": {"names": "shop:*", "quota": "1Gi", "max_names": 1000000}}
        objects = render(users=users, readLease=True, config={"snapshot": {"pace_writers": False}})
        printed = self.mcomp(get_config(objects), "config", "check")
        self.assertIn("names shop:*; quota 1GiB; max_names 1000000;", printed)
        self.assertNotIn("\napp ", printed)
        self.assertRegex(printed, r"read_lease +true")
        self.assertNotRegex(printed, r"pace_writers +true")
        config = get_config(render(users={"app": {"names": text}}))
        self.assertRaisesRegex(CommandError, re.escape(json.dumps(text)), self.mcomp, config, "config", "check")

    def test_releases_with_similar_long_names_share_nothing(self) -> None:
        first, second = (render(release=f"1.{'x' * 50}{last}", **OPTIONS) for last in "ab")
        self.assertFalse(first.keys() & second.keys())
        for one in first.values():
            name = one["metadata"]["name"]
            if not one["kind"].startswith("Role"):
                self.assertRegex(name, r"^[a-z][-a-z0-9]{0,51}$")
            if one["kind"] == "PrometheusRule":
                for rule in one["spec"]["groups"][0]["rules"]:
                    self.assertNotRegex(rule["expr"], rf'\b(mcomp_\w+|up)\b(?!{{job="grid/{name}")')

    def test_unusable_values_are_refused(self) -> None:
        for values, message in (
            ({"pods": 4}, "Set pods=5"),
            ({"pods": 11}, "Raise maxPods"),
            ({"users": {"app": {"serial": "ab"}}}, "renewals change serial numbers"),
            ({"replicas": 5}, "replicas"),
            ({"storage": {"size": "1Gi"}}, "3 pods need 8Gi"),
            ({"config": {"journal": "off"}}, "the chart controls"),
            ({"config": {"trusted_network": True}}, "always uses TLS"),
            ({"users": {"app": {"names": "a\n---"}}}, "not match pattern"),
        ):
            with self.subTest(values), self.assertRaisesRegex(CommandError, message):
                render(**values)


class Cluster(ChartCase):
    def setUp(self) -> None:
        super().setUp()
        self.api = MockApi(self.directory)
        self.addCleanup(self.api.server_close)
        self.addCleanup(self.api.shutdown)

    def install(self, objects: Objects) -> None:
        (self.directory / "installed").write_text(get_config(objects))
        self.api.objects |= {
            "grid/configmaps/mcomp": objects["ConfigMap/mcomp"],
            "grid/statefulsets/mcomp": {**objects["StatefulSet/mcomp"], "status": {"readyReplicas": 3}},
            f"{CLAIMS}/snapshots-mcomp-{objects['StatefulSet/mcomp']['spec']['replicas'] - 1}": CLAIM,
            f"{CLAIMS}/snapshots-mcomp-1": CLAIM,
        }

    def render_online(self, **values: Any) -> Objects:
        options = ("--dry-run=server", "--is-upgrade", "--disable-openapi-validation")
        return render(*options, f"--kubeconfig={self.directory}/kubeconfig", **values)

    def deploy(self, objects: Objects) -> str:
        """Runs the hook, and installs the objects. Returns the configuration that the pods get."""
        self.run_job(objects)
        self.install(objects)
        return self.api.objects["grid/configmaps/mcomp-active"]["data"]["mcomp.cfg"]

    def run_job(self, objects: Objects, job: str = "Job/mcomp-setup") -> set[str]:
        """Runs the Job's script with its variables and roles. Returns the changed NAMESPACE/SECRET/KEY entries."""
        name = job.split("/")[1]
        container = get_pod(objects[job])["containers"][0]
        self.api.roles = [one for key, one in objects.items() if key.startswith(f"Role/{name}.")]
        for file, text in objects[f"ConfigMap/{name}"]["data"].items():
            (self.directory / file).write_text(text)
        env = {one["name"]: one["value"] for one in container["env"]} | {
            "PATH": f"{os.path.dirname(program('mcomp'))}:{os.environ['PATH']}",
            "KUBERNETES_SERVICE_HOST": "127.0.0.1",
            "KUBERNETES_SERVICE_PORT": str(self.api.server_port),
        }
        before = self.read_secrets()
        arguments = [container["command"][2], "../mcomp.cfg", "../installed", ".."]
        run("bash", "../setup.sh", *arguments, env=env, cwd=tempfile.mkdtemp(dir=self.directory))
        return {key for key, _ in self.read_secrets().items() ^ before.items()}

    def read_secrets(self) -> dict[str, str]:
        return {
            f"{name.replace('/secrets/', '/')}/{key}": base64.b64decode(value).decode()
            for name, one in self.api.objects.items()
            if one["kind"] == "Secret"
            for key, value in one["data"].items()
        }

    def assert_refused(self, objects: Objects, message: str) -> None:
        before = copy.deepcopy(self.api.objects)
        self.assertRaisesRegex(CommandError, message, self.run_job, objects)
        self.assertEqual(self.api.objects, before)

    def test_growth_and_renewal_keep_the_ca_and_all_keys(self) -> None:
        users = {"app": {"namespaces": ["blog", "shop"]}}
        self.run_job(render(users=users))
        grown = render(users=users, pods=5)
        self.assertEqual(self.run_job(grown), {f"grid/mcomp-tls/node-{i}.{x}" for i in (3, 4) for x in ("crt", "key")})

        before = self.read_secrets()
        del grown["Role/mcomp-renew.grid@blog"]  # as if that namespace was deleted
        self.assertRaisesRegex(CommandError, "blog", self.run_job, grown, "CronJob/mcomp-renew")
        after = self.read_secrets()
        for key, text in after.items():
            self.assertEqual(text != before[key], bool(re.fullmatch(r"(grid|shop)/.*/(node-.|user).crt", key)), key)
        self.assertEqual(after["shop/mcomp-user-app/url"], "mcomp://mcomp.grid.svc:7100/mcomp")
        (self.directory / "tls").mkdir()
        (self.directory / "tls/ca.crt").write_text(after["grid/mcomp-tls/ca.crt"])
        (self.directory / "app.crt").write_text(after["shop/mcomp-user-app/user.crt"])
        self.assertIn("user app of grid mcomp", self.mcomp(get_config(grown), "cert", "show", "app.crt"))

        self.api.objects["shop/secrets/mcomp-user-app"]["data"]["url"] = base64.b64encode(b"staging").decode()
        self.assert_refused(render(users={"app": {"namespaces": ["shop"]}}, pods=5), "belongs to staging")

    def test_the_ca_is_never_replaced(self) -> None:
        objects = render()
        self.run_job(objects)
        del self.api.objects["grid/secrets/mcomp-ca"]
        self.assert_refused(objects, "must contain the grid's ca.crt")

        self.api.objects.clear()
        self.install(objects)
        self.assert_refused(objects, "must contain the grid's ca.crt")

    @case.only_in_full_runs
    def test_supplied_secrets_are_used_if_they_fit(self) -> None:
        self.run_job(render())
        ca = self.api.objects["grid/secrets/other"] = self.api.objects.pop("grid/secrets/mcomp-ca")
        self.assertFalse(self.run_job(render(tls={"caSecret": "other"})))
        self.assertFalse(self.run_job(render(tls={"existingSecret": "mcomp-tls"})))
        self.assert_refused(render(tls={"existingSecret": "mcomp-tls"}, pods=5), "Add node-4.crt")

        self.api.objects = {"grid/secrets/other": ca}
        self.run_job(render())
        self.assert_refused(render(tls={"caSecret": "other"}), "does not fit")

    def test_an_api_error_is_not_taken_for_a_missing_secret(self) -> None:
        objects = render(tls={"apiServer": f"{self.api.url}/prefix"})
        objects["Role/mcomp-setup.grid"]["rules"][0]["verbs"].remove("get")
        self.assert_refused(objects, "(?s)/prefix/api/v1/.*403")

    @case.only_in_full_runs
    def test_a_busy_api_is_retried_and_an_incomplete_response_is_refused(self) -> None:
        self.api.failures = [429, 503, 200]
        self.assert_refused(render(), "not valid JSON")

    def deploy_switches(self, objects: Objects) -> str:
        """Like deploy(), but returns only read_lease and the retired settings, as sorted KEY=VALUE words."""
        found = re.findall(
            r'(?m)^(read_lease|defaults|migration|\w+_(?:values|structures)|strict_names) = "?([\w.]+)',
            self.deploy(objects),
        )
        return " ".join(sorted(map("=".join, found)))

    def add_active_lines(self, *lines: str) -> None:
        self.api.objects["grid/configmaps/mcomp-active"]["data"]["mcomp.cfg"] += "\n".join(("", *lines, ""))

    @case.only_in_full_runs
    def test_read_leases_are_opt_in_and_an_existing_grid_keeps_them(self) -> None:
        objects = render()
        for _ in ("installation", "upgrade"):
            self.assertEqual(self.deploy_switches(objects), "")
        self.add_active_lines("read_lease = true")  # as the chart of 0.8 did
        self.assertEqual(self.deploy_switches(objects), "read_lease=true")
        self.assertEqual(self.deploy_switches(render(readLease=False)), "read_lease=false")
        self.assertEqual(self.deploy_switches(objects), "")
        self.assertEqual(self.deploy_switches(render(readLease=True)), "read_lease=true")

    @case.only_in_full_runs
    def test_retired_settings_are_dropped_and_old_values_are_accepted(self) -> None:
        self.deploy(objects := render())
        self.add_active_lines('defaults = "0.8"', 'migration = "full"', "protect_structures = yes")
        self.assertEqual(self.deploy_switches(objects), "migration=full")
        config = {"defaults": "none", "large_values": False, "migration": "compatible", "strict_names": False}
        self.assertEqual(
            self.deploy_switches(render(config=config)),
            "defaults=none large_values=false migration=compatible strict_names=false",
        )

    def test_a_configuration_that_the_image_refuses_reaches_no_pod(self) -> None:
        self.deploy(render())
        self.assert_refused(render(config={"no_such_setting": 1}), "unknown key.*no_such_setting")

    @case.only_in_full_runs
    def test_old_values_undo_no_revocation(self) -> None:
        users = {"blog": {"names": "blog:*", "quota": "1MiB"}}
        first = self.render_online(users=users)
        self.deploy(first)
        restricted = {"blog": {"enabled": False}, "app": {"names": "shop:*"}, "new": {"monitor": True}}
        second = self.render_online(users=restricted, config={"security": {"revoked": "0A:BC"}})
        self.deploy(second)
        rolled_back = self.deploy(first)
        self.assertRegex(rolled_back, r'(?s)revoked = "abc".*user "app".* names = "shop:\*"')
        self.assertNotRegex(rolled_back, '"blog"|"new"')
        self.assert_refused(render(users=users), r"(?s)app names \*.*users.blog.enabled=false.*undo=1.*abc")

        undone = render(users=users, undo=1)
        self.assertRegex(self.deploy(undone), r'(?s)security {\n}.*names = "\*".*user "blog"')
        self.assertNotIn('"blog"', self.deploy(second))
        self.assert_refused(render(users={**restricted, **users}, undo=1), "undo=2")

    def test_a_revoked_certificate_is_not_renewed(self) -> None:
        self.run_job(objects := render())
        serial = run("openssl", "x509", "-noout", "-serial", input=self.read_secrets()["grid/mcomp-admin/user.crt"])
        self.run_job(render(config={"security": {"revoked": serial.strip().removeprefix("serial=")}}))
        renewed = self.run_job(objects, "CronJob/mcomp-renew")
        self.assertIn("grid/mcomp-user-app/user.crt", renewed)
        self.assertNotIn("grid/mcomp-admin/user.crt", renewed)

    @case.only_in_full_runs
    def test_forgotten_values_are_refused(self) -> None:
        defaults = render()
        for values, message in (
            ({"users": {"app": {"enabled": False}}}, "forgot --reuse-values"),
            ({"users": {"app": {"quota": "1MiB"}}}, "app quota all"),
            ({"users": {"blog": {"monitor": True}}}, "lack the grid's user blog"),
            ({"storage": {"size": "1Ti"}}, "Set storage.size=1Ti"),
            ({"storage": {"className": "fast"}}, 'className="fast"'),
            ({"backup": {"enabled": True}}, "stop the backups"),
        ):
            self.install(objects := render(**values))
            self.assert_refused(defaults, message)
        self.assertRaisesRegex(CommandError, "stop the backups", self.render_online)
        self.assertNotIn("CronJob/mcomp-backup", self.render_online(backup={"enabled": False}))
        claim = self.api.objects[f"{CLAIMS}/mcomp-backup"] = objects["PersistentVolumeClaim/mcomp-backup"]
        self.assertIn("Prune=false", claim["metadata"]["annotations"].values())
        self.assert_refused(render(backup={"enabled": True, "keep": 3}), "Set backup.storage.size=23Gi")

    def test_pods_without_volumes_can_be_removed(self) -> None:
        self.deploy(render(pods=5))
        self.api.objects[f"{CLAIMS}/snapshots-mcomp-4"] = {**CLAIM, "status": {"phase": "Pending"}}
        self.assertNotIn("added_node", self.deploy(self.render_online(users={"app": {"namespaces": [""]}})))

    def test_the_installed_configuration_may_be_newer_but_not_invalid(self) -> None:
        self.deploy(objects := render(grid="kubernetes", size="64MiB"))
        manual = (CHART.parent / "kubernetes/mcomp.cfg").read_text()
        for text in ("", 'grid = "kubernetes"', manual + "server {"):
            (self.directory / "installed").write_text(text)
            self.assert_refused(objects, "cannot be checked")
        (self.directory / "installed").write_text(manual.replace('"64MiB"', "65536K/* } */ later_setting = '#'"))
        self.run_job(objects)

    def test_templates_and_hook_both_refuse_to_lose_data(self) -> None:
        self.install(render(pods=5))
        for values, message in (
            ({"pods": 3}, "has 5 pods, and pods=3 would lose data. Set pods=5.*restore a backup"),
            ({"pods": 5, "size": "1GiB"}, "size.256 ?MiB.*cannot change"),
            ({"pods": 5, "grid": "other"}, "grid.mcomp.*cannot change"),
        ):
            self.assertRaisesRegex(CommandError, message, self.render_online, **values)
            self.assert_refused(render(**values), message)
        self.assertRaisesRegex(CommandError, "Set storage.size=17Gi", self.render_online, pods=5, maxPods=15)
        self.install(render(users={"blog": {"monitor": True}}))
        self.assertRaisesRegex(CommandError, "lack the grid's user blog", self.render_online)
        values = {"users": {"blog": {"enabled": False}}, "storage": {"size": "17GiB"}, "image": {"tag": 20270101}}
        self.assertRegex(json.dumps(self.render_online(**values)["StatefulSet/mcomp"]), '"mcomp:20270101".*"17Gi"')

        self.api.objects = {"grid/configmaps/mcomp": self.api.objects["grid/configmaps/mcomp"]}  # no data remains
        self.assertIn("grid/mcomp-ca/ca.key", self.run_job(self.render_online(size="1GiB")))


class Backups(ChartCase):
    def back_up(self, fetch: str) -> None:
        """Runs the script with a stand-in for mcomp, whose fetch runs this shell command."""
        script = f'mcomp() {{ [ "$2" = now ] || {{ {fetch}; }} >"${{@: -1}}"; }}; . "$0"'
        run("bash", "-c", script, CHART / "files/backup.sh", cwd=self.directory, env={**os.environ, "KEEP": "2"})

    def test_only_a_complete_backup_displaces_the_oldest(self) -> None:
        (self.directory / "backup-0000008-29990101T000000Z.mcsnap").write_text("a")
        self.back_up("printf b")
        self.back_up("printf c")
        self.assertRaises(CommandError, self.back_up, "printf d; false")
        self.assertEqual([file.read_text() for file in sorted(self.directory.glob("*.mcsnap"))], ["b", "c"])
        self.assertEqual((self.directory / "latest").read_text(), "c")


if __name__ == "__main__":
    case.main()
