# SPDX-License-Identifier: Apache-2.0
"""Puts the full names of structures into a listing, where the directory has only their hashes."""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Callable

from .._base.names import LABEL_AT, LABEL_BYTES, apply_label, has_label
from ..config import Config
from ..errors import Error
from . import regions
from .calls import multi
from .driver import Steps
from .regions import RegionInfo

_ATTEMPTS = 4


def _needs_label(info: RegionInfo) -> bool:
    return has_label(info.name) and info.length >= LABEL_AT + LABEL_BYTES


def with_full_names(infos: list[RegionInfo], read: Callable[[int, int], bytes]) -> list[RegionInfo]:
    """Returns the regions with the names that read(address, length) finds. Skips those that cannot be read."""
    listed = list(infos)
    for index, info in enumerate(infos):
        if _needs_label(info):
            with contextlib.suppress(Error):
                label = read(info.address + LABEL_AT, LABEL_BYTES)
                listed[index] = dataclasses.replace(info, name=apply_label(info.name, label))
    return listed


def list_regions(config: Config) -> Steps[list[RegionInfo]]:
    """Returns all regions, for the application. Starts again if a structure has moved before its label was read."""
    infos = yield from regions.list_regions(config)
    for _ in range(_ATTEMPTS):
        named = yield from _read_full_names(config, infos)
        unnamed = {(info.name, info.address) for info in named if _needs_label(info)}
        if unnamed:
            with contextlib.suppress(Error):
                infos = yield from regions.list_regions(config)
        if not unnamed or unnamed <= {(info.name, info.address) for info in infos}:
            break
    return named


def _read_full_names(config: Config, infos: list[RegionInfo]) -> Steps[list[RegionInfo]]:
    labels = {info.address + LABEL_AT: memoryview(bytearray(LABEL_BYTES)) for info in infos if _needs_label(info)}
    if labels:
        with contextlib.suppress(Error):  # the labels from other nodes still count
            yield multi(config, list(labels.items()), ())
    return with_full_names(infos, lambda address, _: bytes(labels[address]))
