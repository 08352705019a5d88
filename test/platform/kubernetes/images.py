# SPDX-License-Identifier: Apache-2.0
"""usage: PYTHONPATH=test:test/clients:test/platform/cluster python3 test/platform/kubernetes/images.py ARCHIVE

Builds the images that the tests need, from the release build, and saves them for local-cluster."""

import os
import shutil
import sys
import tempfile
from pathlib import Path

import built
import engine
import languages
from lib import releases

TOP = Path(releases.TOP)
RELEASE = releases.COMMITS[releases.LAST]
CURRENT_IMAGE = "mcomp-test:current"
RELEASED_IMAGE = "mcomp-test:released"
CLIENT_IMAGE = "mcomp-test:clients"
PAUSE_IMAGE = "mcomp-test:pause"

CLIENT_STEPS = """
RUN apt-get -q update && apt-get -q install -y --no-install-recommends libatomic1
COPY . /clients
RUN ln -s /clients/nodejs /usr/local/bin/node && ln -s /clients/conda/bin/python3 /usr/local/bin/python3
ENV PYTHONPATH=/clients/python MCOMP_CLIENT=/clients/node/dist/src/index.js
USER 1000
"""


class OnlineEngine(engine.OwnEngine):
    """Stays in the machine's network, so that further builds can install packages."""

    def __enter__(self) -> engine.Engine:
        self._start("--iptables=false", "--ip-forward=false")
        return engine.Engine.__enter__(self)


def install_python() -> Path:
    """Returns a directory with Python and its protobuf library, which can be moved. Debian's Python is too old."""
    prefix, version = TOP / "build/kubernetes-python", (TOP / ".python-version").read_text().strip()
    options = ["--quiet", "--yes", f"--prefix={prefix}", "--override-channels", "--channel=conda-forge"]
    engine.run("micromamba", "create", *options, f"python={version}", "protobuf")
    return prefix


def collect_clients() -> dict[str, Path]:
    """Builds the clients. Returns the files and directories for CLIENT_IMAGE, by their names in /clients."""
    programs = languages.programs("counter")
    return {
        "lib": TOP / "test/lib",
        "conda": install_python(),
        "python": TOP / "clients/python",
        "python-released": Path(releases.sources(RELEASE), "clients/python"),
        "nodejs": Path(shutil.which("node") or "node"),  # Debian's is too old
        "node": Path(languages.BUILD, "clients/node/clients/node"),
        **{
            f"counter-{language}{Path(command[-1]).suffix}": Path(command[-1]) for language, command in programs.items()
        },
    }


def collect_released_programs() -> dict[str, Path]:
    paths = [Path(build(RELEASE)) for build in (releases.command_line, releases.server, releases.snapshot_process)]
    return {path.name: path for path in paths}


def build_image(tag: str, base: str, steps: str, files: dict[str, Path]) -> None:
    with tempfile.TemporaryDirectory(prefix="mcomp-image-") as context:
        for name, path in files.items():
            engine.run("cp", "--recursive", "--dereference", str(path), f"{context}/{name}")
        Path(context, "Dockerfile").write_text(f"FROM {base}\n{steps}\n")
        options = ["--network=host", "--build-arg=http_proxy", "--build-arg=https_proxy", f"--tag={tag}"]
        engine.run("docker", "build", *options, context, env=dict(os.environ, DOCKER_BUILDKIT="0"))


def main(archive: str) -> int:
    if not built.can_run_there():
        sys.exit(f"the images get programs that are built on this machine, so it must run Debian {built.RELEASE}")
    if engine.INSIDE not in os.environ:
        return int(engine.run_apart("these images are built by a private one", sys.executable, *sys.argv))
    os.environ[engine.OF] = "release"
    with OnlineEngine(str(TOP)) as docker:
        engine.run("docker", "tag", docker.image, CURRENT_IMAGE)
        build_image(PAUSE_IMAGE, docker.base, 'ENTRYPOINT ["sleep", "infinity"]', {})
        build_image(RELEASED_IMAGE, docker.image, "COPY mcomp* /usr/bin/", collect_released_programs())
        build_image(CLIENT_IMAGE, docker.base, CLIENT_STEPS, collect_clients())
        engine.run("docker", "save", "--output", archive, CURRENT_IMAGE, PAUSE_IMAGE, RELEASED_IMAGE, CLIENT_IMAGE)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]) if len(sys.argv) == 2 else __doc__)
