# SPDX-License-Identifier: Apache-2.0
"""The form in which the golden files record a value. It must not change."""

import zlib
from typing import Any


def fingerprint(value: object) -> str:
    """Returns a short text that depends on the value and its type."""
    text = repr(value)
    return text if len(text) <= 60 else f"{len(text)} characters, CRC {zlib.crc32(text.encode()):08x}"


def fingerprint_table(table: Any) -> object:
    """Covers the description, all rows with their state, and the initial weights of a missing row."""
    rows = {str(one): fingerprint(row.tobytes()) for batch in table.export(state=True) for one, row in zip(*batch)}
    missing = table["missing" if table.id_type == "str" else 1000]
    return [table.id_type, table.dtype, repr(table.optimizer), rows, fingerprint(missing.tobytes())]
