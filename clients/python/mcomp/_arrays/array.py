# SPDX-License-Identifier: Apache-2.0
"""The grid as an array of numpy: slices read and write it."""
from __future__ import annotations

import inspect
import sys
import threading
import weakref
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any

from .._data.calls import move, multi
from .._data.epochs import transfer
from ..errors import FailedPrecondition
from .chained_assignment import is_calling, is_chained_assignment, is_making_view, is_output_argument, is_result_assigned_to
from .strided import Transfers, Strided, as_tuple

import numpy as np  # behind _strided, which says what to do without it

from .read_only import protect
from .record import Record

if TYPE_CHECKING:
    from .._client.grid import Grid
    from .._client.handles import Region

LOOP_BYTES = 1 << 20  # a loop over an array reads about so much at a time
#: Functions of numpy that change their first argument, and those that look at its form only.
CHANGE_FIRST = frozenset(("copyto", "fill_diagonal", "place", "put", "put_along_axis", "putmask"))
CHANGE_ALL = ("fill", "partition", "put", "sort")  # methods
SHOWN_MAX = 1000  # elements: print() shows more in short, but would have to read them
NEED_FORM = frozenset(("can_cast", "common_type", "empty_like", "full_like", "iscomplexobj", "isrealobj", "ndim", "ones_like", "result_type", "shape", "size",
                       "zeros_like"))
FIRST_NAMES = ("dst", "a", "arr", "x")  # of the argument that is changed
_latest = threading.local()  # `view` is a weak reference to the thread's newest view


def takes_end(grid: Any, array: Strided) -> bool:
    """Whether it has bytes where the names of regions and locks are, or would be."""
    end = grid._options.end
    return end is not None and end.overlaps(array.address, array.nbytes)


def check_out(array: Strided, out: Any) -> np.ndarray[Any, Any]:
    """What is read can go there. None: an array is made."""
    if out is None:
        return np.empty(array.shape, array.dtype)
    if not isinstance(out, np.ndarray) or out.shape != array.shape or not out.flags.writeable:
        raise ValueError(f"out must be an array of numpy that has the shape {array.shape} and can be written to")
    if not np.can_cast(array.dtype, out.dtype, "same_kind"):
        raise TypeError(f"out has the type {out.dtype}, to which {array.dtype} cannot be cast without loss")
    return out


def _arrays(given: Any, known: dict[int, Any]) -> Any:
    """The same with arrays of numpy in place of those in the grid, also within lists. known: those that were read already."""
    if isinstance(given, GridArray):
        if id(given) not in known:
            known[id(given)] = given._read()
        return known[id(given)]
    if type(given) in (list, tuple):
        return type(given)(_arrays(one, known) for one in given)
    return given


def _form(given: Any) -> Any:
    """An array of the same shape and type, without its elements."""
    return np.broadcast_to(np.empty((), given.dtype), given.shape) if isinstance(given, GridArray) else given


def _bind(function: Any, given: tuple[Any, ...], more: dict[str, Any]) -> dict[str, Any]:
    """Returns the arguments of a call by name, including the positional ones whose names are known."""
    name, named = function.__name__, dict(more)
    try:
        named.update(inspect.signature(function).bind(*given, **more).arguments)
    except ValueError:  # it is written in C
        if name in ("concatenate", "dot") and len(given) > 2:
            named["out"] = given[2]
    return named


def _changed(name: str, given: tuple[Any, ...], named: dict[str, Any]) -> tuple[Any, ...]:
    """The arguments that a function of numpy writes to."""
    if name in CHANGE_FIRST or (name == "nan_to_num" and not named.get("copy", True)):
        return (*given, *(named[one] for one in FIRST_NAMES if one in named))[:1]
    out = named.get("out")
    return out if isinstance(out, tuple) else (out,)


class GridArray(np.lib.mixins.NDArrayOperatorsMixin, Strided):
    """Bytes of the grid as an array in C order. Made by :meth:`mcomp.Grid.array`.

    ``a[key]`` reads, and gives an array of numpy that is a copy, or a scalar; ``a[key] = value`` writes. Keys are integers, slices with any step,
    ``...`` and ``None``, as in numpy; lists and masks are refused. Of records, ``a["age"]`` is a field of all, and ``a[3, "age"]`` that of one. Only what is
    selected is written; what is read has at most gaps of 512 bytes read along. ``numpy.asarray(a)`` and :meth:`read` read all.

    Comparisons, operators and functions of numpy read all and give arrays of numpy; ``a += 1`` and ``out=a`` also write all. What is read is a copy, also
    in a loop over the array. To change a copy that no variable holds, as in ``a[3][5] = 1``, is refused: write ``a[3, 5] = 1``.

    Made with ``views=True``, ``a[key]`` is a view, as in numpy: part of the same array in the grid, which reads nothing yet. Whoever writes to it, as in
    ``row = a[3]; row[5] = 1`` or ``for row in a: row[:] = 0``, writes to the grid. It has the methods of arrays of numpy, which read it when they are called.
    A single record is read at once, and ``a[3]["age"] = 41`` writes that field to the grid. Where a function of numpy would return a view, as
    ``numpy.reshape(a, -1)`` does, the result is read-only. ``copy.copy(a)`` and ``copy.deepcopy(a)`` give independent arrays of numpy.

    Each call of the grid that this makes is atomic as :meth:`mcomp.Grid.read`, :meth:`mcomp.Grid.write` and :meth:`mcomp.Grid.multi` are. ``a[i] += 1``
    reads and then writes; use :meth:`mcomp.Grid.fetch_add` where others do the same.
    """

    _is_writable = True

    def __init__(self, grid: Grid, address: int, shape: int | Sequence[int], dtype: Any, views: bool = False, region: Region | None = None) -> None:
        self.grid = grid
        self.region = region  # that it lies in; None: it was made for an address
        self.views = views  #: parts are views, not copies
        self.lay_out(grid.config, address, shape, dtype)
        self.takes_end = region is None and takes_end(grid, self)  # parts have it from the whole

    def memory(self) -> np.ndarray[Any, Any]:
        """The bytes themselves as a read-only array of numpy, without a copy, if they lie on one node and that is on this machine.

        It always shows what is there at this moment, also when that belongs to another region by then. So it changes while you compute, and may show half of a
        write, a transaction or a restore; :meth:`read` gives a copy that does not. It still works when the server ends. After ``mcompd --reset`` do not read it
        any more, but call this again: the old memory is gone, and where /dev/shm is full, reading it ends the program (SIGBUS).
        Raises :class:`FailedPrecondition`, with the reason, if this program cannot read that memory.
        """
        plain = self._in_address_order()
        extent = sum((length - 1) * stride for length, stride in zip(plain.shape, plain.strides)) + self.dtype.itemsize if self.size else 0
        node, offset = divmod(plain.address, self.grid.config.segment_size)
        if offset + extent > self.grid.config.segment_size:
            raise FailedPrecondition("the array lies on several nodes, whose memories are apart: take the part on each node")
        if self.region is not None:
            self.region.refresh()
        if sys.platform == "linux":
            from .mapped_segment import map_node  # it needs what only Linux has
            mapping, begin = map_node(self.grid, min(node, len(self.grid.config._listed) - 1))
            return np.ndarray(self.shape, self.dtype, mapping, begin + offset + self.address - plain.address if self.size else 0, self.strides)
        raise FailedPrecondition("only programs on a node's own machine can read its memory, and nodes run on Linux: use read()")

    def read(self, *, out: np.ndarray[Any, Any] | None = None) -> Any:
        """All of it as an array of numpy, or as a scalar if it has no dimensions. ``out``: an array of the same shape that is filled instead. If it is in C
        order and of the same type, the bytes are received in their places."""
        found = self._read(out)
        return found if found.ndim or out is not None else found[()]

    def _read(self, out: np.ndarray[Any, Any] | None = None) -> np.ndarray[Any, Any]:
        found = check_out(self, out)
        self._do(self.reading(found), False)
        return found

    def _do(self, moves: Transfers, write: bool) -> None:
        config = self.grid.config
        for places in moves:
            if write and self.takes_end:
                self.grid._write_end(places)
            if self.region is not None:
                self.grid._steps_within(transfer(self.region, places, write), None)
            elif len(places) == 1:
                self.grid._run(move(config, *places[0], write), None)
            else:
                self.grid._run(multi(config, () if write else places, places if write else ()), None)

    def _part(self, place: Strided) -> GridArray:
        """A view."""
        part = type(self).__new__(type(self))
        vars(part).update({**vars(self), **vars(place)})
        return part

    # ---- as an array of numpy ----

    __hash__ = object.__hash__  # of the object; elements are no part of it

    def __copy__(self) -> np.ndarray[Any, Any]:
        return self._read()

    def __deepcopy__(self, _memo: Any) -> np.ndarray[Any, Any]:
        return self._read()

    def __bool__(self) -> bool:
        if self.size > 1:
            raise ValueError("whether an array of several elements is true is ambiguous: ask (a != 0).any() or (a != 0).all()")
        return bool(np.asarray(self))

    def __iter__(self) -> Iterator[Any]:
        if not self.shape:
            raise TypeError("an array without dimensions cannot be iterated over")
        if self.views and self.ndim > 1:
            return (self[number] for number in range(len(self)))
        step = max(1, LOOP_BYTES * len(self) // max(1, self.nbytes))
        blocks = (self._part(self.select(slice(first, first + step))) for first in range(0, len(self), step))
        return (one for block in blocks for one in block._read_elements())

    def _read_elements(self) -> Iterator[Any]:
        found = self._read()
        return Record.attach(found, self) if self.views and self.dtype.names else iter(found)

    def __contains__(self, value: Any) -> bool:
        return value in np.asarray(self)

    def __str__(self) -> str:
        return str(self.read()) if self.views and self.size <= SHOWN_MAX else repr(self)

    if not TYPE_CHECKING:
        def __getattr__(self, name: str) -> Any:
            known = hasattr(np.ndarray, name)
            if known and vars(self).get("views") and not name.startswith("_"):
                return self._attribute(name)
            raise AttributeError(f"an array in the grid has no {name}" + (f": read the array first, as in a[...].{name}" if known else ""))

        def __setattr__(self, name: str, value: Any) -> None:
            if name in ("flat", "real", "imag"):
                found = self._read()
                setattr(found, name, value)
                self[...] = found
            elif name == "shape" and name in vars(self):
                self._refuse_new_shape()
            else:
                super().__setattr__(name, value)

    def _refuse_new_shape(self, *_: Any, **__: Any) -> None:
        raise ValueError("an array in the grid cannot change its shape: reshape a.read(), or open the bytes again with grid.array()")

    def _attribute(self, name: str) -> Any:
        """Of a view: what arrays of numpy have. No change is lost: what would be a view of the elements cannot be written to."""
        if name == "T":
            part = self._part(self)
            vars(part).update(shape=self.shape[::-1], strides=self.strides[::-1])
            return part
        if name == "resize":
            return self._refuse_new_shape
        found = self._read()
        if name in CHANGE_ALL:
            def change(*given: Any, **more: Any) -> None:
                getattr(found, name)(*given, **more)
                self[...] = found
            return change
        found.flags.writeable = False
        attribute = getattr(found, name)
        return (lambda *given, **more: protect(attribute(*given, **more))) if callable(attribute) else protect(attribute)

    def __array__(self, dtype: Any = None, copy: bool | None = None) -> np.ndarray[Any, Any]:
        if copy is False:
            raise ValueError("an array in the grid cannot be had without a copy")
        found = np.asarray(self._read(), dtype=dtype)
        caller = sys._getframe(1)
        found.flags.writeable = bool(copy) or not (is_result_assigned_to(caller) or is_making_view(caller))
        return found

    def __array_ufunc__(self, ufunc: Any, method: Any, *inputs: Any, **more: Any) -> Any:
        if method == "at":
            raise TypeError(f"{ufunc.__name__}.at() does not change an array in the grid: read it, change what you have read, and write that")
        known: dict[int, Any] = {}
        out = more.pop("out", ())
        if out:
            more["out"] = _arrays(out, known)
        result = getattr(ufunc, method)(*_arrays(inputs, known), **{name: _arrays(one, known) for name, one in more.items()})
        for one in out:
            if isinstance(one, GridArray):
                one[...] = _arrays(one, known)
        return result if not out else out[0] if len(out) == 1 else out

    def __array_function__(self, function: Any, _types: Any, given: tuple[Any, ...], more: dict[str, Any]) -> Any:
        if function.__name__ in NEED_FORM:
            return function(*map(_form, given), **{name: _form(one) for name, one in more.items()})
        known: dict[int, Any] = {}
        bound = _bind(function, given, more)
        changed = _changed(function.__name__, given, bound)
        arguments, named = _arrays(given, known), {name: _arrays(one, known) for name, one in more.items()}
        if self._is_writable and not bound.get("overwrite_input") and (self.views or is_result_assigned_to(sys._getframe(1))):
            for number in known.keys() - map(id, changed):  # a write to these copies, or to views of them, would be lost
                known[number].flags.writeable = False
        result = function(*arguments, **named)
        for one in changed:
            if isinstance(one, GridArray):
                one[...] = _arrays(one, known)
                result = one if result is known[id(one)] else result
        return protect(result)

    def __getitem__(self, key: Any) -> Any:
        if not self.views and is_chained_assignment(sys._getframe(1)):
            raise TypeError("this would change a copy of what a[...] reads, and not the grid: write a[i, j] = value in place of a[i][j] = value, or make the "
                            "array with views=True")
        part = self._part(self.select(key))
        if self.views and (part.ndim or ... in as_tuple(key)):
            _latest.view = weakref.ref(part)
            return part
        found = part._read()
        if self.views and found.dtype.names:
            return next(Record.attach(found, part))
        if found.ndim and is_output_argument(sys._getframe(1)):
            found.flags.writeable = False
            return protect(found)
        return found if found.ndim or ... in as_tuple(key) else found[()]

    def __setitem__(self, key: Any, value: Any) -> None:
        part = self._part(self.select(key))
        if isinstance(value, GridArray) and isinstance(key, int) and is_calling(sys._getframe(1)):
            value = part._prepare_swap(value)
        if not (isinstance(value, GridArray) and value._is_writable and self._is_writable and value.grid is self.grid and value.is_same(part)):
            self._do(part.writing(value), True)  # else it is there already: a[3] += 1 ends like that

    def _prepare_swap(self, value: GridArray) -> Any:
        """Returns what compiled code means to assign to this row. The shuffle() of numpy swaps with ``a[i], a[j] = a[j], a[i]``, which would lose row i,
        since the right side has views. So the first assignment saves that row in its view, for the second."""
        if "_overwritten" in vars(value):
            return vars(value).pop("_overwritten")
        view = _latest.view() if hasattr(_latest, "view") else None
        if view is not None and view is not value and view.is_same(self):
            vars(view)["_overwritten"] = view._read()
        return value
