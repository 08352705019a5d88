# SPDX-License-Identifier: Apache-2.0
"""See test/clients/scaling.py."""

import mcomp

with mcomp.Grid(timeout=300) as grid:
    grid.dict("spread", nodes="all").get("key")
