# SPDX-License-Identifier: Apache-2.0
"""One record of an array that was opened with ``views=True``."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import numpy as np

from .chained_assignment import is_augmented_assignment

if TYPE_CHECKING:
    from .array import GridArray


class Record(np.void):
    """A numpy record that has been read from the grid. Assigning to a field also writes that field to the grid.
    ``record["x"] += 1`` first reads the field again."""

    # the array and the record's index in it; None in copies that numpy makes
    _source: tuple[GridArray, tuple[int, ...]] | None = None

    @classmethod
    def attach(cls, content: np.ndarray[Any, Any], view: GridArray) -> Iterator[Record]:
        """Yield the records in `content`, which was read from `view` and has at most one dimension."""
        for number, record in enumerate(content.view(np.dtype((cls, content.dtype))).reshape(-1)):
            record._source = view, (number,) if content.ndim else ()
            yield record

    def _field_name(self, key: Any) -> Any:
        return self.dtype.names[key] if self.dtype.names and isinstance(key, (int, np.integer)) else key

    def __getitem__(self, key: Any) -> Any:
        found = np.void.__getitem__(self, key)
        if (
            self._source is None
            or not (isinstance(found, (np.ndarray, np.void)) or is_augmented_assignment(sys._getframe(1)))
            or not isinstance(key, (str, int, np.integer))
        ):
            return found
        view, index = self._source
        return view[(*index, self._field_name(key))]  # the caller may write to this, or write it back

    def __setitem__(self, key: Any, value: Any) -> None:
        np.void.__setitem__(self, key, value)
        if self._source is not None:
            view, index = self._source
            view[(*index, self._field_name(key))] = value

    def __reduce__(self) -> Any:
        """Pickle the record as a plain NumPy record."""
        return np.asarray(self).view(np.dtype((np.void, self.dtype)))[()].__reduce__()
