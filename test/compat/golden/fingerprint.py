# SPDX-License-Identifier: Apache-2.0
"""The form in which the golden files record a value. It must not change."""

import zlib


def fingerprint(value: object) -> str:
    """Returns a short text that depends on the value and its type."""
    text = repr(value)
    return text if len(text) <= 60 else f"{len(text)} characters, CRC {zlib.crc32(text.encode()):08x}"
