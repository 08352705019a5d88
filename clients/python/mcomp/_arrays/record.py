# SPDX-License-Identifier: Apache-2.0
"""One record of an array that was opened with ``views=True``."""

from __future__ import annotations

import functools
import sys
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import numpy as np

from .._data import own_writes
from .chained_assignment import is_augmented_assignment
from .compat import reread_field
from .warn import warn

if TYPE_CHECKING:
    from .array import GridArray


class Record(np.void):
    """A NumPy record that has been read from the grid, and is read again after this process has written to it.
    Assigning to a field also writes that field to the grid."""

    _array: Any = None  # the array that has the record; None in copies that NumPy makes
    _number: int  # the record's flat index in `_array` and `_content`
    _content: np.ndarray[Any, Any]  # has the record's memory
    _seen: object  # own_writes.mark() from before the record was read
    # Once a write that did not go through the record has changed it: its values without such writes, as in release 0.5.
    _original: Any = None

    @classmethod
    def attach(cls, content: np.ndarray[Any, Any], view: GridArray, seen: object) -> Iterator[Record]:
        """Yield the records in `content`, which was read from `view` after own_writes.mark() returned `seen`."""
        content = content.reshape(-1)
        for number, record in enumerate(content.view(np.dtype((cls, content.dtype)))):
            record._array, record._number, record._content, record._seen = view, number, content, seen
            yield record

    def _locate(self, *field: Any) -> Any:
        """Returns a view of the record, or of one of its fields."""
        names = map(self._field_name, field)
        return self._array._view((*map(int, np.unravel_index(self._number, self._array.shape)), *names))

    def _read_field(self, key: Any) -> Any:
        return self._locate(key).read()

    def _read_if_changed(self) -> Any:
        """Returns the record's current contents if this process has changed them since they were read, or None."""
        if self._array is None or self._seen is own_writes.mark():
            return None
        view = self._locate()
        if not own_writes.overlap(self._seen, *view._extent()):
            return None
        current = view._read()
        return None if current.tobytes() == self._content[self._number, ...].tobytes() else current

    def _refresh(self) -> None:
        seen, current = own_writes.mark(), self._read_if_changed()
        if current is not None:
            if self._original is None:
                self._original = self._content[self._number, ...].copy()
            self._content.view(f"V{current.nbytes}")[self._number] = current.view(f"V{current.nbytes}")
        self._seen = seen

    def _field_name(self, key: Any) -> Any:
        return self._array.dtype.names[key] if isinstance(key, (int, np.integer)) else key

    def _accept_write(self, key: Any) -> None:
        """Called after a field was written through this record."""
        self._refresh()
        if self._original is not None:
            self._original[self._field_name(key)] = self._content[self._number, ...][self._field_name(key)]

    def _warn_if_changed(self, key: Any = ...) -> None:
        """Warns if a program that was written for release 0.5 expects other values in these fields."""
        if self._original is not None:
            name = self._field_name(key)
            if _differ(self._original[name], self._content[self._number, ...][name]):
                warn(
                    "this record was changed through the array, and now shows the new values: "
                    "use a[i].copy() to keep the old ones, or a[i] again for the new ones"
                )

    def warn_if_outdated(self) -> None:
        """Called before the record is assigned. It is not refreshed then, or swapping two records would lose one."""
        if self._read_if_changed() is not None:
            warn(
                "this record has changed in the grid since it was last used, and its earlier values are stored: "
                "use a[i].copy() if that is intended, or a.shuffle() to shuffle"
            )
        else:
            self._warn_if_changed()

    def __getitem__(self, key: Any) -> Any:
        if self._array is not None and self._seen is not own_writes.recent[-1]:
            self._refresh()
        found = np.void.__getitem__(self, key)
        if self._array is None or not isinstance(key, (str, int, np.integer)):
            self._warn_if_changed(key)
            return found
        if not isinstance(found, (np.ndarray, np.void)):
            if self._original is not None and not is_augmented_assignment(sys._getframe(1)):  # 0.5 also reads again
                self._warn_if_changed(key)
            return reread_field(self, key, found, sys._getframe(1))
        view = self._locate(key)
        view._records = (*view._records, (self, key))
        return view[()]

    def __setitem__(self, key: Any, value: Any) -> None:
        self._refresh()
        np.void.__setitem__(self, key, value)
        if self._array is not None:
            self._locate(key)[...] = value
            if len(list(own_writes.since(self._seen))) == 1:  # only this write, which the record already has
                self._seen = own_writes.mark()
            if self._original is not None:
                self._accept_write(key)

    def __reduce__(self) -> Any:
        """Pickle the record as a plain NumPy record."""
        self._refresh()
        self._warn_if_changed()
        return np.asarray(self).view(np.dtype((np.void, self.dtype)))[()].__reduce__()


def _differ(one: Any, other: Any) -> bool:
    """Compares the bytes of two values, without the padding between fields."""
    if one.dtype.names:
        return any(_differ(one[name], other[name]) for name in one.dtype.names)
    return bool(one.tobytes() != other.tobytes())


def _refresh_and_call(record: Record, name: str, /, *arguments: Any, **named: Any) -> Any:
    record._refresh()
    record._warn_if_changed()
    return getattr(np.void, name)(record, *arguments, **named)


for _name in "__copy__ __deepcopy__ __eq__ __ne__ __repr__ __str__ astype copy item tobytes tolist".split():
    setattr(Record, _name, functools.partialmethod(_refresh_and_call, _name))
