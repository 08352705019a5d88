# SPDX-License-Identifier: Apache-2.0
"""Provides PyTorch, Lightning and accelerate in a cached virtual environment, which takes 6 GiB."""

import importlib.util
import os
import pathlib
import subprocess
import sys

VERSION = "2.16.0"
PACKAGES = f"torch=={VERSION}", "lightning==2.6.6", "accelerate==1.16.0", "numpy>=2.6", "protobuf", "crc32c"


def restart_with_pytorch() -> None:
    """Restarts the program in that environment, unless this Python has the libraries."""
    if all(map(importlib.util.find_spec, ("torch", "lightning", "accelerate"))):
        return
    cache = os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache"
    python = pathlib.Path(cache, f"mcomp-pytorch-{VERSION}", "bin", "python")
    uv = sys.executable, "-m", "uv", "--quiet", "--no-cache"  # needs a third of pip's CPU time
    subprocess.run([*uv, "venv", "--allow-existing", "--python", sys.executable, python.parents[1]], check=True)
    subprocess.run([*uv, "pip", "install", "--python", python, *PACKAGES], check=True)
    os.execv(python, [python, *sys.argv])
