# SPDX-License-Identifier: Apache-2.0
"""Helpers for 64-bit numbers in mcomp's JSON, which appear both as a number and as a decimal string in the member
NAME_str."""


def as_strings(value: object) -> object:
    """Returns the value that the _str member should have."""
    return [as_strings(item) for item in value] if isinstance(value, list) else str(value)


def plain(document: object) -> object:
    """Checks that each _str member matches its number, and returns the document without these members."""
    if isinstance(document, list):
        return [plain(item) for item in document]
    if not isinstance(document, dict):
        return document
    for key in [key for key in document if key.removesuffix("_str") in document and key.endswith("_str")]:
        number = document[key.removesuffix("_str")]
        assert document[key] == as_strings(number), (key, document[key], number)
    return {
        key: plain(value)
        for key, value in document.items()
        if not (key.endswith("_str") and key.removesuffix("_str") in document)
    }
