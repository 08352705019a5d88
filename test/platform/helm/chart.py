# SPDX-License-Identifier: Apache-2.0
"""Finds or installs Helm, and renders docker/helm."""

import functools
import json
import os
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import Any

import yaml

CHART = Path(__file__).resolve().parents[3] / "docker" / "helm"
PREFIX = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "mcomp-helm"
# Helm 3, because the test on a cluster has Helm 4.
INSTALLERS = (
    ["micromamba", "create", "-qy", "-p", str(PREFIX), "--override-channels", "-c", "conda-forge", "kubernetes-helm=3"],
    ["go", "install", "helm.sh/helm/v3/cmd/helm@v3.22.2"],
)

Objects = dict[str, Any]


class CommandError(Exception):
    """A command failed. The message is its output."""


def run(*command: str | Path, **options: Any) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    if done.returncode:
        raise CommandError(done.stdout + done.stderr)
    return done.stdout


@functools.cache
def find_helm() -> str:
    path = f"{os.environ['PATH']}:{PREFIX}/bin"
    for command in INSTALLERS:
        if not shutil.which("helm", path=path) and shutil.which(command[0]) and os.getenv("MCOMP_SKIP_DEPS") != "1":
            subprocess.run(command, env={**os.environ, "GOBIN": f"{PREFIX}/bin"}, check=False)
    found = shutil.which("helm", path=path)
    if not found:
        raise RuntimeError("put helm on PATH, or micromamba or go to install it")
    return found


def helm(*arguments: str | Path, values: Objects) -> str:
    """Runs Helm without the user's clusters."""
    options = ["--namespace=grid", "--values=-"]
    with tempfile.TemporaryDirectory(prefix="mcomp-test-") as home:
        return run(find_helm(), *arguments, *options, input=json.dumps(values), env={"HOME": home})


def render(*options: str, release: str = "mcomp", **values: Any) -> Objects:
    """Returns the objects by KIND/NAME, followed by @NAMESPACE if that is not the release's."""
    text = helm("template", release, CHART, "--kube-version=1.28.0", *options, values=values)
    return {
        f"{one['kind']}/{one['metadata']['name']}@{one['metadata']['namespace']}".removesuffix("@grid"): one
        for one in yaml.load_all(text, getattr(yaml, "CSafeLoader", yaml.SafeLoader))
    }


def get_config(objects: Objects) -> str:
    return objects["ConfigMap/mcomp"]["data"]["mcomp.cfg"]


def get_pod(workload: Objects) -> Objects:
    return workload["spec"].get("jobTemplate", workload)["spec"]["template"]["spec"]
