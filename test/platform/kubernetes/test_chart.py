# SPDX-License-Identifier: Apache-2.0
"""Tests docker/helm. Each case installs its own grid."""

import http.client
import re
import unittest
from collections.abc import Iterator
from contextlib import contextmanager

from application import Application
from counters import COMMANDS, Counters
from images import CURRENT_IMAGE, TOP
from lib.case import scale
from lib.first_program import FIRST_PROGRAM
from lib.waiting import PATIENCE, PATIENCE_S, wait_until
from namespace import CommandFailed, Namespace, run

CHART = TOP / "docker/helm"
VALUES = "trial=true,size=64MiB,image.repository={},image.tag={}".format(*CURRENT_IMAGE.split(":"))
MOUNTED_CONFIG = "/etc/mcomp/mcomp.cfg/mcomp.cfg"
ACCESS_PROGRAM = """
import contextlib, mcomp
for name in ("blog", "shop"):
    with contextlib.suppress(mcomp.PermissionDenied, mcomp.Unauthenticated):
        mcomp.Grid().dict(name)["key"] = 1
        print(name)
"""


def install(grid: Namespace, *values: str) -> None:
    grid.helm("install", "mcomp", CHART, "--wait", "--timeout", PATIENCE, "--set", ",".join([VALUES, *values]))
    grid.wait_for_grid()


def upgrade(grid: Namespace, values: str) -> None:
    grid.helm("upgrade", "mcomp", CHART, "--reuse-values", "--set", values)


@contextmanager
def installation(*values: str) -> Iterator[tuple[Namespace, Application]]:
    """Yields a grid's namespace, and an application in another one."""
    with Namespace("grid") as grid, Namespace("shop") as shop:
        install(grid, f"users.app.namespaces={{{shop.name}}}", *values)
        yield grid, Application(shop)


def run_cron_job(grid: Namespace, name: str) -> None:
    grid.kubectl("create", "job", name, f"--from=cronjob/mcomp-{name}")
    grid.wait(f"job/{name}", "condition=Complete")


def certificate_expiry_times(grid: Namespace) -> list[int]:
    return [process["certificate_end_s"] for node in grid.status() for process in node["processes"]]


class Installation(unittest.TestCase):
    def check_first_data(self, application: Application) -> None:
        program = (
            "import mcomp; g = mcomp.Grid(); print(g.region('table').read(2**26 - 2, 5), g.dict('sessions')['ana'])"
        )
        self.assertEqual(application.python(program), "b'hello' {'cart': [3, 7]}\n")

    def test_first_steps(self) -> None:
        with installation("web.enabled=true") as (grid, application):
            self.assertEqual(application.python(FIRST_PROGRAM), "b'hello'\n")
            self.assertEqual({(node["disks"], node["secure"]) for node in grid.status()}, {(2, True)})
            self.assertRegex(grid.mcomp("doctor"), "user app uses 8[0-9]")

            (endpoint,) = grid.get("endpoints/mcomp-web")["subsets"][0]["addresses"]
            (token,) = re.findall(r"#token=(\w+)", grid.kubectl("logs", "deployment/mcomp-web"))
            page = http.client.HTTPConnection(endpoint["ip"], 7180, timeout=PATIENCE_S)
            self.addCleanup(page.close)
            page.request(
                "GET", "/api/entry?name=sessions&key=ana", headers={"Host": "127.0.0.1:7180", "X-Mcomp-Token": token}
            )
            self.assertIn(b"cart", page.getresponse().read())

            application.shell("install --mode=0 $MCOMP_KEY /tmp/unreadable")
            for client in ("python", "go", "javascript"):
                self.assertIn(
                    "fsGroup", application.shell(f"MCOMP_KEY=/tmp/unreadable {COMMANDS[client]} key 2>&1 | head -40")
                )

    def test_backup_is_restored_in_another_namespace(self) -> None:
        with installation("backup.enabled=true") as (source, application):
            application.python(FIRST_PROGRAM)
            run_cron_job(source, "backup")
            source.kubectl("delete", "statefulset/mcomp")
            with installation() as (target, reader):
                script = """kubectl --namespace $0 exec deployment/mcomp-backup -- cat /backup/latest |
                    kubectl --namespace $1 exec --stdin mcomp-0 -- mcomp snapshot restore --yes -"""
                run("sh", "-c", script, source.name, target.name)
                self.check_first_data(reader)
                target.wait_for_grid()

    def test_refused_upgrades_and_reinstallation_keep_data_and_ca(self) -> None:
        with installation() as (grid, application):
            application.python(FIRST_PROGRAM)
            containers, ca = grid.container_ids(), grid.get("secret/mcomp-ca")["data"]
            for values, remedy in {
                "size=128MiB": "restore a backup",
                "grid=other": "restore a backup",
                "storage.className=fast": "restore a backup",
                "pods=4": "Set pods=5",
                "pods=11": "Raise maxPods",
                "maxPods=21": "Set storage.size",
            }.items():
                self.assertRaisesRegex(CommandFailed, remedy, upgrade, grid, values)
            self.assertEqual(grid.container_ids(), containers)

            grid.helm("uninstall", "mcomp", "--cascade=foreground", "--wait")
            self.assertRaisesRegex(CommandFailed, "restore a backup", install, grid, "size=128MiB")
            install(grid)
            self.assertFalse(grid.container_ids() & containers)
            self.assertEqual(grid.get("secret/mcomp-ca")["data"], ca)
            self.check_first_data(application)

    def test_forgotten_trial_and_wrong_image_tag_are_repaired(self) -> None:
        with Namespace("grid") as grid:
            grid.helm("install", "mcomp", CHART, "--set", f"{VALUES},trial=false")
            for pod in range(3):
                grid.wait(f"pod/mcomp-{pod}", "create")
            wait_until(lambda: "FailedScheduling" in grid.kubectl("events"), what="a pod without a machine")
            grid.helm("uninstall", "mcomp", "--cascade=foreground", "--wait")
            install(grid)
            grid.mcomp("dict", "put", "kept", "key", "value")

            containers = grid.container_ids()
            with self.assertRaisesRegex(CommandFailed, "pre-upgrade"):
                grid.helm("upgrade", "mcomp", CHART, "--reuse-values", "--timeout=10s", "--set", "image.tag=missing")
            upgrade(grid, VALUES)
            self.assertEqual(grid.container_ids(), containers)
            self.assertEqual(grid.mcomp("dict", "get", "kept", "key").strip(), "value")


class FailedOperations(unittest.TestCase):
    def refusal(self, grid: Namespace, *arguments: str) -> str:
        """Runs Helm, expects the hook to fail, and returns its message."""
        self.assertRaisesRegex(CommandFailed, "mcomp-setup", grid.helm, *arguments)
        return grid.kubectl("logs", "job/mcomp-setup")

    def wait_for_config(self, grid: Namespace) -> None:
        """Waits until all pods have the active configuration. A new annotation makes the kubelet update it at once."""
        active = grid.get("configmap/mcomp-active")
        for pod in ("mcomp-0", "mcomp-1", "mcomp-2"):
            grid.kubectl("annotate", "--overwrite", "pod", pod, f"config={active['metadata']['resourceVersion']}")
        wait_until(
            lambda: (
                {grid.kubectl("exec", f"mcomp-{i}", "--", "cat", MOUNTED_CONFIG) for i in range(3)}
                == {active["data"]["mcomp.cfg"]}
            ),
            what="the configuration in all pods",
        )

    def wait_for_access(self, grid: Namespace, application: Application, *names: str) -> None:
        """Waits until the application can write to exactly these of the dictionaries `blog` and `shop`."""
        self.wait_for_config(grid)
        wait_until(lambda: tuple(application.python(ACCESS_PROGRAM).split()) == names, what=f"access to {names}")

    def test_old_values_undo_no_revocation(self) -> None:
        forgetful = ("upgrade", "mcomp", str(CHART), "--set", VALUES)
        with installation("backup.enabled=true") as (grid, application):
            self.wait_for_access(grid, application, "blog", "shop")
            self.assertRaisesRegex(CommandFailed, "stop the backups", grid.helm, *forgetful)
            upgrade(grid, "users.app.names=shop,backup.enabled=false")
            self.assertIn("forgot --reuse-values", self.refusal(grid, *forgetful))
            grid.helm("rollback", "mcomp", "1")
            self.wait_for_access(grid, application, "shop")

            # The API refuses the schedule after the user was removed, so the next upgrade gets the earlier values.
            self.assertRaisesRegex(
                CommandFailed, "schedule", upgrade, grid, "users.app.enabled=false,tls.renewSchedule=x"
            )
            self.assertIn("undo=1", self.refusal(grid, *forgetful, "--reuse-values"))
            grid.helm("rollback", "mcomp", "2")
            self.wait_for_access(grid, application)

            upgrade(grid, "undo=1,users.app.namespaces={}")
            self.wait_for_access(grid, application, "shop")
            self.assertNotIn(application.namespace.name, str(grid.get("networkpolicy/mcomp")["spec"]))

    def test_failed_addition_and_manual_scaling(self) -> None:
        with Namespace("grid") as grid:
            install(grid)
            grid.kubectl("create", "quota", "claims", "--hard=persistentvolumeclaims=3")
            with self.assertRaisesRegex(CommandFailed, "has been rolled back"):
                grid.helm(
                    "upgrade",
                    "mcomp",
                    CHART,
                    "--reuse-values",
                    "--set=pods=5",
                    "--rollback-on-failure",
                    "--timeout=60s",
                )
            self.wait_for_config(grid)
            grid.wait_for_grid()

            for replicas in (4, 3):
                grid.kubectl("scale", "statefulset/mcomp", f"--replicas={replicas}")
            grid.kubectl("delete", "quota", "claims")
            upgrade(grid, "pods=5")
            self.wait_for_config(grid)
            grid.wait_for_grid(5)

            (remedy,) = re.findall("'helm (.*)'", self.refusal(grid, "rollback", "mcomp", "1"))
            grid.helm(*remedy.split())
            upgrade(grid, "networkPolicy.enabled=false")


class RunningClients(unittest.TestCase):
    def test_rolling_restarts(self) -> None:
        with installation() as (grid, application):
            counters = Counters(application)
            for i in range(scale(5)):
                containers = grid.container_ids()
                with counters.during(f"rolling restart {i + 1}"):
                    grid.kubectl("rollout", "restart", "statefulset/mcomp")
                    grid.wait_for_rollout()
                self.assertFalse(grid.container_ids() & containers)

    def test_renewal_lost_volume_and_added_pods(self) -> None:
        # The renewal comes first, so that the other events make clients connect with their new certificate.
        with installation() as (grid, application):
            counters = Counters(application)
            with counters.during("the renewal of certificates"):
                self.renew_certificates(grid, application)
            with counters.during("the loss of a volume"):
                self.lose_volume(grid)
            with counters.during("the addition of pods"):
                self.add_pods(grid, application)
            with counters.during("refused removals of pods"):
                self.assertRaisesRegex(CommandFailed, "would lose data", upgrade, grid, "pods=3")
                self.assertRaisesRegex(CommandFailed, "mcomp-setup", grid.helm, "rollback", "mcomp", "1")
                self.assertIn("would lose data", grid.kubectl("logs", "job/mcomp-setup"))
                grid.wait_for_grid(5)

    def renew_certificates(self, grid: Namespace, application: Application) -> None:
        containers, expiry = grid.container_ids(), max(certificate_expiry_times(grid))
        certificate = application.shell("cat $MCOMP_CERT")
        run_cron_job(grid, "renew")
        wait_until(lambda: min(certificate_expiry_times(grid)) > expiry, what="new certificates in all servers")
        wait_until(lambda: application.shell("cat $MCOMP_CERT") != certificate, what="the user's new certificate")
        self.assertEqual(grid.container_ids(), containers)

    def lose_volume(self, grid: Namespace) -> None:
        claim = "pvc/snapshots-mcomp-0"
        volume = grid.get(claim)["spec"]["volumeName"]
        grid.kubectl("delete", "--now", claim, "pod/mcomp-0")
        grid.wait("pod/mcomp-0", "create")
        grid.wait("pod/mcomp-0", "condition=Ready")
        grid.wait_for_grid()
        self.assertNotEqual(grid.get(claim)["spec"]["volumeName"], volume)

    def add_pods(self, grid: Namespace, application: Application) -> None:
        containers, ca = grid.container_ids(), grid.get("secret/mcomp-ca")["data"]
        upgrade(grid, "pods=5")
        grid.wait_for_grid(5)
        application.python("import mcomp; mcomp.Grid().create_region('new', 64, node=4).write(0, b'added')")
        self.assertEqual(grid.mcomp("read", "--raw", "new", "5"), "added")
        self.assertLess(containers, grid.container_ids())
        self.assertEqual(grid.get("secret/mcomp-ca")["data"], ca)
