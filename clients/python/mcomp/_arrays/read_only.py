# SPDX-License-Identifier: Apache-2.0
"""Before NumPy 2.6, ``ufunc.at()`` writes to single elements of a read-only array. So the common
``numpy.add.at(a.reshape(-1), indices, values)`` would silently change a copy."""

from __future__ import annotations

from typing import Any

import numpy as np

from . import NUMPY_VERSION

AT_IGNORES_READ_ONLY = NUMPY_VERSION < (2, 6)


def _as_plain(value: Any) -> Any:
    if isinstance(value, tuple):
        return tuple(map(_as_plain, value))
    return value.view(np.ndarray) if isinstance(value, ReadOnlyCopy) else value


class ReadOnlyCopy(np.ndarray):
    """A NumPy array for which ``ufunc.at()`` respects the flag. Results and pickles are plain arrays."""

    def __array_ufunc__(self, ufunc: Any, method: Any, /, *inputs: Any, **named: Any) -> Any:
        if method == "at" and isinstance(inputs[0], ReadOnlyCopy) and not inputs[0].flags.writeable:
            raise ValueError("the array is a read-only copy: reshape a.live() to get a view of the grid")
        return getattr(ufunc, method)(*_as_plain(inputs), **{key: _as_plain(item) for key, item in named.items()})

    def __reduce_ex__(self, protocol: Any) -> Any:
        return _as_plain(self).__reduce_ex__(protocol)

    def __repr__(self) -> str:
        return repr(_as_plain(self))
