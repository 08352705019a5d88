# SPDX-License-Identifier: Apache-2.0
"""Runs kubectl and helm in a temporary namespace."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from images import TOP
from lib.grid import random_digits
from lib.waiting import PATIENCE, PROGRAM_S, wait_until


class CommandFailed(AssertionError):
    """A command exited with an error. The message has its output."""


def run(*command: str | Path, stdin: str = "", cwd: Path = TOP, check: bool = True) -> str:
    """Returns the command's standard output."""
    done = subprocess.run(command, input=stdin, cwd=cwd, capture_output=True, text=True, timeout=PROGRAM_S, check=False)
    if check and done.returncode != 0:
        raise CommandFailed(f"{' '.join(map(os.fspath, command))}:\n{done.stdout}{done.stderr}")
    return done.stdout


class Namespace:
    """Enforces the Pod Security Standard `restricted`.

    Leaving the `with` block deletes the namespace with its volumes. After an exception, it first prints the logs."""

    def __init__(self, purpose: str) -> None:
        self.name = f"{purpose}-{random_digits()}"

    def __enter__(self) -> Namespace:
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.name, "labels": labels}})
        self.wait("serviceaccount/default", "create")
        return self

    def __exit__(self, _kind: object, error: object, _traceback: object) -> None:
        if error is not None:
            print(f"\n{self.name}: {error}", file=sys.stderr)
            print(self.kubectl("events", "--types=Warning"), self.kubectl("get", "pods,pvc"), file=sys.stderr)
            for pod in self.kubectl("get", "pods", "--output=name").split():
                print(
                    self.kubectl("logs", "--all-containers", "--prefix", "--tail=200", pod, check=False),
                    file=sys.stderr,
                )
        self.kubectl("delete", "namespace", "--wait=false", self.name)
        self.kubectl("delete", "pods", "--all", "--now")

    def kubectl(self, *arguments: str | Path, stdin: str = "", check: bool = True) -> str:
        return run("kubectl", "--namespace", self.name, *arguments, stdin=stdin, check=check)

    def helm(self, *arguments: str | Path) -> str:
        return run("helm", "--namespace", self.name, *arguments)

    def get(self, resource: str) -> Any:
        return json.loads(self.kubectl("get", resource, "--output=json"))

    def apply(self, manifest: dict[str, Any]) -> None:
        self.kubectl("apply", "--filename=-", stdin=json.dumps(manifest))

    def wait(self, resource: str, condition: str) -> None:
        self.kubectl("wait", resource, f"--for={condition}", f"--timeout={PATIENCE}")

    def mcomp(self, *arguments: str) -> str:
        """Runs the command line in the grid's first pod."""
        return self.kubectl("exec", "mcomp-0", "--", "mcomp", "--timeout", PATIENCE, *arguments)

    def status(self) -> list[dict[str, Any]]:
        """Returns the status of each node."""
        return list(json.loads(self.mcomp("status", "--json")))

    def container_ids(self) -> set[str]:
        """Returns the IDs of the grid's containers, which change with each restart."""
        pods = [pod for pod in self.get("pods")["items"] if "apps.kubernetes.io/pod-index" in pod["metadata"]["labels"]]
        return {status["containerID"] for pod in pods for status in pod["status"]["containerStatuses"]}

    def wait_for_rollout(self) -> None:
        self.kubectl("rollout", "status", "statefulset/mcomp")

    def wait_for_grid(self, nodes: int = 3) -> None:
        """Waits until all pods are current, and each node is served by its home process and has two copies."""
        self.wait_for_rollout()
        wait_until(
            lambda: [(node.get("copy_process"), node.get("copies")) for node in self.status()] == [("home", 2)] * nodes,
            what=f"{nodes} nodes with two copies",
        )
