# SPDX-License-Identifier: Apache-2.0
"""The grid that a client tries if it has no configuration at all. ``mcomp dev`` starts one there."""

from __future__ import annotations

import errno
import os
import socket
from collections.abc import Callable

from .._base.url import Url
from ..config import DEFAULT_PATH, SYSTEM_PATH, Config, _is_missing
from ..errors import Error, unreadable

_HOST, _PORT = "127.0.0.1", 7100
_PROBE_TIMEOUT_S = 2.0
_REMEDY = "start a local grid with 'mcomp dev', or name another in MCOMP_URL or MCOMP_CONFIG"


def is_config_absent() -> bool:
    """Returns true if ``$MCOMP_CONFIG`` is unset or empty, and neither default file exists."""
    return not os.environ.get("MCOMP_CONFIG") and _is_missing(DEFAULT_PATH) and _is_missing(SYSTEM_PATH)


def _is_port_closed() -> bool:
    """Returns true if a connection to the default address fails. Discovery alone would retry until its timeout."""
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        probe.settimeout(_PROBE_TIMEOUT_S)
        return probe.connect_ex((_HOST, _PORT)) != 0


def fetch_default_config(fetch: Callable[[Url], Config]) -> Config:
    """Calls `fetch` with the default address. If nothing listens there, raises the same error class as for a missing
    mcomp.cfg."""
    if _is_port_closed():
        raise unreadable(
            DEFAULT_PATH,
            errno.ENOENT,
            f"no configuration (looked at $MCOMP_URL, $MCOMP_CONFIG, ./{DEFAULT_PATH} and {SYSTEM_PATH}), "
            f"and nothing answers at {_HOST}:{_PORT}: {_REMEDY}",
        )
    try:
        return fetch(Url((f"{_HOST}:{_PORT}",)))
    except Error as error:
        error.args = (f"{error.args[0]}; this address is the default without a configuration: {_REMEDY}",)
        raise
