# SPDX-License-Identifier: Apache-2.0
"""Protects the region directory from arrays that were opened by address."""

from __future__ import annotations

from ..config import Config
from ..errors import Error, FailedPrecondition, NotFound
from .driver import Steps
from .regions import PAGE_BYTES, default_directory_pages, load

SCAN_BYTES = 1 << 20  # chunk size when scanning for non-zero bytes
ZEROS = bytes(SCAN_BYTES)


class DirectoryGuard:
    """Keeps an array that was opened by address from overwriting the directory at the end of the grid. A disk that
    spans the grid does the same."""

    def __init__(self, config: Config) -> None:
        self.config = config
        self.begin = config.size - default_directory_pages(config.segment_size) * PAGE_BYTES
        # : an array has data in the directory's space, so nodes refuse to create a directory. Only a restore can add
        # one
        self.is_claimed = False
        self.is_checked = False  #: the space was checked once; check again only for writes that overlap the directory

    def overlaps(self, address: int, length: int) -> bool:
        """Returns true if the range has bytes of the directory's space."""
        return address < self.config.size and address + length > self.begin

    def write(self, reaches: bool, data: memoryview) -> Steps[bool]:
        """Checks a write of `data`; `reaches` says whether it overlaps the directory's space. Returns true when the
        array first claims that space, which the nodes must then be told. Raises FailedPrecondition if the write would
        overwrite region entries."""
        if (self.is_claimed or self.is_checked) and not reaches:
            return False
        try:
            directory = yield from load(self.config)
        except NotFound:
            if self.is_claimed:
                return False
            self.is_claimed = any(
                data[at : at + SCAN_BYTES] != ZEROS[: len(data) - at] for at in range(0, len(data), SCAN_BYTES)
            )
            return self.is_claimed  # a write of only zeros may be clearing space for a directory
        except Error:  # the last node may be down, which must not block writes to the others
            self.is_checked = True
            return False
        self.is_checked = True
        if reaches and directory.regions():
            raise FailedPrecondition(
                f"the grid has the names of its regions and locks from {self.begin:#x} on, and this would overwrite them: let the array "
                "end there, or create it as a region"
            )
        return False
