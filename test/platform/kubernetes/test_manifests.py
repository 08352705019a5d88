# SPDX-License-Identifier: Apache-2.0
"""Upgrades docker/kubernetes of the last release to today's manifests and to the chart, with the manual's commands."""

import re
import shutil
import tempfile
import textwrap
import unittest
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from application import Application
from counters import Counters
from images import CURRENT_IMAGE, RELEASE, RELEASED_IMAGE, TOP
from lib import releases
from namespace import CommandFailed, Namespace, run

MANUAL = "".join((TOP / "docs" / page).read_text() for page in ("reference/manifests.md", "run/upgrade.md"))


def find_block(word: str) -> str:
    """Returns the manual's code block that contains the word, without prompts."""
    (block,) = [block for block in re.findall(r"```\w+\n(.*?)```", MANUAL, re.S) if word in block]
    return textwrap.dedent(block).replace("$ ", "")


class Checkout:
    """A copy of docker/, adapted to the test's namespace and images."""

    def __init__(self, directory: Path, grid: Namespace) -> None:
        self.directory, self.grid = directory / "kubernetes", grid
        self.directory.mkdir()
        for name in ("helm", "kubernetes-trial"):
            shutil.copytree(TOP / "docker" / name, directory / name)

    def adapt(self, text: str, image: str = CURRENT_IMAGE) -> str:
        text = re.sub(r"(namespace:? |mcomp\.)grid\b", rf"\1{self.grid.name}", text)
        text = re.sub(r"repository: mcomp, tag: \S+", "repository: {}, tag: {}".format(*image.split(":")), text)
        return re.sub(r"mcomp:\d+\.\d+\.\d+", image, text).replace("trial: false", "trial: true")

    def copy(self, top: Path, *names: str, image: str = CURRENT_IMAGE) -> None:
        for name in names:
            (self.directory / name).write_text(self.adapt((top / "docker/kubernetes" / name).read_text(), image))

    def shell(self, script: str) -> None:
        run("env", f"XDG_CONFIG_HOME={self.directory}", "sh", "-ec", self.adapt(script), cwd=self.directory)

    def apply(self) -> None:
        self.shell("kubectl apply --kustomize ../kubernetes-trial")
        self.grid.wait_for_grid()


class Manifests(unittest.TestCase):
    @contextmanager
    def released_grid(self) -> Iterator[tuple[Checkout, Application]]:
        """Yields a grid of the last release with data on each node. Afterwards, checks the data and the version."""
        with tempfile.TemporaryDirectory() as directory, Namespace("grid") as grid, Namespace("shop") as shop:
            checkout = Checkout(Path(directory), grid)
            sources = Path(releases.sources(RELEASE))
            checkout.copy(sources, "kustomization.yaml", "mcomp.yaml", "mcomp.cfg", image=RELEASED_IMAGE)
            checkout.shell(f"{releases.command_line(RELEASE)} init --production .")
            checkout.apply()
            checkout.shell(find_block("users/app").replace("shop", shop.name))
            application = Application(shop)
            prelude = "import mcomp; entries = mcomp.Grid().dict('old', nodes='all'); "
            application.python(prelude + "entries.update({str(i): i for i in range(100)})")
            version = grid.status()[0]["server"]
            yield checkout, application
            self.assertEqual(application.python(prelude + "print(sum(entries.values()))"), "4950\n")
            self.assertNotIn(version, [node["server"] for node in grid.status()])
            grid.mcomp("doctor")

    def test_upgrade_to_current_manifests(self) -> None:
        with self.released_grid() as (checkout, _):
            shutil.copy(TOP / "src/cli/run/prepare-upgrade.sh", checkout.directory)
            checkout.shell(find_block("kubectl --namespace grid exec --stdin $pod"))
            checkout.copy(TOP, "kustomization.yaml", "mcomp.yaml")
            checkout.apply()

    def test_conversion_to_the_chart(self) -> None:
        with self.released_grid() as (checkout, application):
            grid, shop = checkout.grid, application.namespace
            checkout.shell(find_block("set image"))
            containers, secret = grid.container_ids(), shop.get("secret/mcomp-user-app")["data"]
            values, commands = checkout.adapt(find_block("grid: kubernetes")), find_block("--take-ownership")
            with Counters(application).during("the conversion"):
                (checkout.directory / "values.yaml").write_text(values.replace("64MiB", "32MiB"))
                self.assertRaisesRegex(CommandFailed, "cannot change", checkout.shell, commands)
                (checkout.directory / "values.yaml").write_text(values)
                checkout.shell("\n".join(commands.splitlines()[-2:]))
                self.assertFalse(grid.container_ids() & containers)
                grid.wait_for_grid()

            checkout.shell(
                f"helm --namespace grid upgrade mcomp ../helm --reuse-values --set 'users.app.namespaces={{{shop.name}}}'"
            )
            renewed = shop.get("secret/mcomp-user-app")["data"]
            self.assertEqual({key for key in secret if renewed[key] != secret[key]}, {"user.crt", "user.key"})
            grid.wait_for_grid()
