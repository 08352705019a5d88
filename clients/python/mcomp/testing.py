# SPDX-License-Identifier: Apache-2.0
"""Temporary grids for tests, run by `mcomp dev`. For pytest, the fixtures of mcomp.pytest_plugin use this module."""

from __future__ import annotations

import json
import os
import shutil
import site
import subprocess
import sysconfig

__all__ = ["LocalGrid"]


class LocalGrid:
    """A running grid on free ports of this machine. It stops when it is closed, or when this program exits or is
    killed.

        with LocalGrid("--nodes", "1") as local, mcomp.Grid(local.url) as grid:
            grid.dict("people")["ana"] = 41
    """

    def __init__(self, *options: str | os.PathLike[str], program: str | os.PathLike[str] | None = None) -> None:
        """Start the grid with these options of `mcomp dev`, and wait until it is ready.

        `program` is the mcomp executable; by default $MCOMP_PROGRAM, or mcomp in $PATH, or that of the wheel
        mcomp-server. Raises FileNotFoundError if it is missing, and RuntimeError if the grid does not start.
        """
        name = os.fspath(program or os.environ.get("MCOMP_PROGRAM") or "mcomp")
        # pip's directories are not in PATH if a virtual environment is not activated, and often not with --user.
        directories = [*os.get_exec_path(), sysconfig.get_path("scripts"), os.path.join(site.getuserbase(), "bin")]
        directories.append(os.path.join(os.path.dirname(os.path.dirname(__file__)), "bin"))  # pip install --target
        path = shutil.which(name, path=os.pathsep.join(directories))
        if not path:
            raise FileNotFoundError(
                f"the program {name} was not found: install the wheel mcomp-server, or "
                "install mcomp, and add it to PATH or set MCOMP_PROGRAM to its path"
            )
        command = [path, "dev", "--free-ports", "--no-web", "--json", *(os.fspath(option) for option in options)]
        environment = {key: value for key, value in os.environ.items() if key != "MCOMP_URL"}
        # In its own session, the grid outlives a Ctrl-C that a debugger handles. It stops when the pipe is closed.
        self._process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, env=environment, start_new_session=True
        )
        try:
            assert self._process.stdout
            ready = json.loads(self._process.stdout.readline() or "{}")
            if "url" not in ready:
                reason = (
                    ready["error"]["text"]
                    if "error" in ready
                    else f"it exited with status {self._process.wait()}; see its standard error"
                )
                raise RuntimeError(f"mcomp dev did not start: {reason}")
        except BaseException:
            self.close()
            raise
        self.url: str = ready["url"]  #: connection string
        self.config: str = ready["config"]  #: path of the grid's mcomp.cfg; clients need it to take snapshots

    def close(self) -> None:
        """Stop the grid, and wait until its memory and temporary files are removed. May be called twice."""
        self._process.terminate()
        self._process.wait()
        assert self._process.stdout
        self._process.stdout.close()

    def __enter__(self) -> LocalGrid:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
