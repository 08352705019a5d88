# SPDX-License-Identifier: Apache-2.0
"""Fixtures that give each test an empty grid. pytest loads this module if mcomp is installed; nothing else imports it,
so pytest stays optional."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from . import Grid
from .testing import LocalGrid


@pytest.fixture
def mcomp_options() -> list[str]:
    """Options of `mcomp dev`. Override or parametrize this fixture for another grid, such as ["--copies", "2"]."""
    return []


@pytest.fixture
def mcomp_local(mcomp_options: list[str], monkeypatch: pytest.MonkeyPatch) -> Iterator[LocalGrid]:
    """A new grid for one test. MCOMP_URL points to it, so the code under test and its subprocesses find it."""
    with LocalGrid(*mcomp_options) as local:
        monkeypatch.setenv("MCOMP_URL", local.url)
        yield local


@pytest.fixture
def mcomp_grid(mcomp_local: LocalGrid) -> Iterator[Grid]:
    """An open client of the grid of `mcomp_local`."""
    with Grid(mcomp_local.config) as grid:
        yield grid
