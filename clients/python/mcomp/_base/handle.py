# SPDX-License-Identifier: Apache-2.0
"""The rule for pickles and copies of arrays, tables and dictionaries.

These objects look like containers, but their data is in the grid. A pickle or copy that was meant to keep the data
would keep only a reference, so it is refused. ``multiprocessing`` passes references, and so does ``shared()``.
"""

from __future__ import annotations

import os
import pickle
from typing import Any, ClassVar, NoReturn, Self

JOBLIB_HASH_PROTOCOL = 3  # joblib pins this pickle protocol for its cache keys
_registered: set[type] = set()  # the types that multiprocessing knows


def refuse_pickle(message: str, protocol: Any) -> NoReturn:
    """Raises the error for an object that must not be pickled or copied. That is TypeError, as for Python's own objects.
    But joblib takes a TypeError for keys that cannot be sorted, and computes its cache key without the object."""
    raise (pickle.PicklingError if protocol == JOBLIB_HASH_PROTOCOL else TypeError)(message)


def create_nonce_state() -> dict[str, bytes]:
    """Returns an attribute for the pickled state of a grid or snapshot file. It makes each pickle of a reference to
    their data differ. Otherwise, caches that hash a pickle would return results for old contents."""
    return {"_nonce": os.urandom(16)}


def allow_multiprocessing(handle_type: type[Handle]) -> None:
    """Lets ``multiprocessing`` pass objects of exactly this type as references."""
    if handle_type not in _registered:
        from multiprocessing.reduction import ForkingPickler  # imported lazily, since it is slow to load

        ForkingPickler.register(handle_type, handle_type._reduce_to_reference)
        _registered.add(handle_type)


def _unpickle[T: Handle](handle_type: type[T], state: dict[str, Any]) -> T:
    allow_multiprocessing(handle_type)
    handle = handle_type.__new__(handle_type)
    vars(handle).update(state)
    return handle


class Handle:
    """Base class of the objects that refer to data in the grid."""

    _PICKLE_ERROR: ClassVar[str]  # names the ways to keep the data, and to pass a reference
    _is_shared = False

    def __init__(self) -> None:
        allow_multiprocessing(type(self))

    def shared(self) -> Self:
        """Return a handle to the same data that any pickler stores as a reference, without the data. Pass it to the
        workers of joblib, Ray and dask. ``multiprocessing`` does not need it."""
        return _unpickle(type(self), {**vars(self), "_is_shared": True})

    def __reduce_ex__(self, protocol: Any) -> Any:
        if not self._is_shared:
            refuse_pickle(self._PICKLE_ERROR, protocol)
        return self._reduce_to_reference()

    def _reduce_to_reference(self) -> Any:
        return _unpickle, (type(self), vars(self))
