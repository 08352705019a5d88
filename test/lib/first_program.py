# SPDX-License-Identifier: Apache-2.0
"""A first program for a newly installed grid with nodes of 64 MiB. It needs only the Python client and protobuf."""

FIRST_PROGRAM = """
import mcomp

MIB = 1 << 20
grid = mcomp.Grid()
table = grid.create_region("table", 80 * MIB, exist_ok=True)
table.write(64 * MIB - 2, b"hello")  # spans nodes 0 and 1
print(table.read(64 * MIB - 2, 5))
grid.dict("sessions")["ana"] = {"cart": [3, 7]}
"""
