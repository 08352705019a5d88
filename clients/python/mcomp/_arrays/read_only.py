# SPDX-License-Identifier: Apache-2.0
"""Read-only copies that also refuse ``ufunc.at()``, which ignores NumPy's own flag."""

from __future__ import annotations

from typing import Any

import numpy as np


class ReadOnlyCopy(np.ndarray):  # type: ignore[type-arg]
    """A copy of grid data that stands in for a view. It computes, prints and pickles as a plain array."""

    def __array_ufunc__(self, ufunc: Any, method: Any, *inputs: Any, **more: Any) -> Any:
        targets = inputs[:1] if method == "at" else more.get("out", ())
        if any(isinstance(target, ReadOnlyCopy) and not target.flags.writeable for target in targets):
            raise ValueError(
                "this is a read-only copy of an array in the grid: read it, change that, and write it back"
            )
        return getattr(ufunc, method)(*_unwrap(inputs), **{name: _unwrap(value) for name, value in more.items()})

    def __repr__(self) -> str:
        return repr(np.asarray(self))

    def __reduce_ex__(self, protocol: Any) -> Any:
        return np.asarray(self).__reduce_ex__(protocol)


def _unwrap(value: Any) -> Any:
    if isinstance(value, tuple):
        return tuple(map(_unwrap, value))
    return np.asarray(value) if isinstance(value, ReadOnlyCopy) else value


def protect(result: Any) -> Any:
    """Turns a read-only array, or a list of them, into ReadOnlyCopy. Returns anything else unchanged."""
    if isinstance(result, list) and result and isinstance(result[0], np.ndarray):
        return [protect(item) for item in result]
    return result.view(ReadOnlyCopy) if result.__class__ is np.ndarray and not result.flags.writeable else result
