# SPDX-License-Identifier: Apache-2.0
"""Increments counters until it is killed, with default options. See test/platform/kubernetes/counters.py."""

import itertools
import sys
import time

import mcomp
from lib.waiting import idle

counters = mcomp.Grid().dict("counters")
for key in itertools.cycle(sys.argv[1:]):
    start = time.monotonic()
    try:
        result = str(counters.add(key))
    except mcomp.Error as error:
        result = repr(error)
    print(key, round((time.monotonic() - start) * 1000), result, flush=True)
    idle(0.02)  # paces the load
