# SPDX-License-Identifier: Apache-2.0
"""One record of an array that was opened with ``views=True``."""
from __future__ import annotations

from typing import TYPE_CHECKING, Any

import numpy as np

if TYPE_CHECKING:
    from ._array import GridArray


class Record(np.void):
    """A numpy record that has been read from the grid. Assigning to a field also writes that field to the grid."""

    _view: GridArray | None = None  # the record's location; None in copies that numpy makes

    @classmethod
    def attach(cls, content: np.ndarray[Any, Any], view: GridArray) -> Record:
        """Return the record in `content`, which has no dimensions and was read from `view`."""
        record: Record = content.view(np.dtype((cls, content.dtype)))[()]
        record._view = view
        return record

    def _field_name(self, key: Any) -> Any:
        return self.dtype.names[key] if self.dtype.names and isinstance(key, (int, np.integer)) else key

    def __getitem__(self, key: Any) -> Any:
        found = super().__getitem__(key)
        if self._view is None or not isinstance(found, (np.ndarray, np.void)):
            return found
        return self._view[self._field_name(key)]  # a nested array or record, which the caller may assign to

    def __setitem__(self, key: Any, value: Any) -> None:
        if self._view is not None:
            self._view[self._field_name(key)] = value
        super().__setitem__(key, value)

    def __reduce__(self) -> Any:
        """Pickle it as a plain record."""
        return np.asarray(self).view(np.dtype((np.void, self.dtype)))[()].__reduce__()
