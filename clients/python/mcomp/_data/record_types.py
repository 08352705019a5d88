# SPDX-License-Identifier: Apache-2.0
"""Element types that do not fit into a directory entry: records and bfloat16. See "Element types" in
docs/internals/regions.md."""

from __future__ import annotations

import contextlib
import dataclasses
import importlib
import warnings
from typing import TYPE_CHECKING, Any

from .._base import names
from .._txn.plan import COMPARE, WRITE, Item, Plan
from ..errors import (
    AlreadyExists,
    CompareFailed,
    DataLoss,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    ResourceExhausted,
)
from . import epochs, region_requests, regions
from .calls import result, run_plan
from .driver import Steps
from .regions import RegionBase, RegionInfo

if TYPE_CHECKING:
    from collections.abc import Iterable

BFLOAT16, RECORD_PREFIX = "<V2", ">V"  # as types in a directory entry
SUFFIX = ".dtype"  # appended to an array's name, it names the region that lists the fields
FIELDS_BYTES_MAX = 65536
ALIGNED_SUFFIX = " # aligned"  # follows the fields of a type with ``align=True``


def _align(dtype: Any) -> Any:
    """Returns the same layout with ``align=True``, also in nested records, as far as the offsets allow."""
    import numpy as np

    if dtype.subdtype:
        return np.dtype((_align(dtype.base), dtype.shape))
    if dtype.names:
        formats, offsets, titles = zip(*((*dtype.fields[name], None)[:3] for name in dtype.names))
        layout: Any = {"names": dtype.names, "offsets": offsets, "titles": titles, "itemsize": dtype.itemsize}
        for candidate in tuple(map(_align, formats)), formats:
            layout["formats"] = candidate
            with contextlib.suppress(ValueError):
                return np.dtype(layout, align=True)
    return dtype


def _parse(text: str) -> Any:
    """Converts the `descr` of a .npy header to a dtype."""
    import ast

    import numpy as np

    if repr(BFLOAT16) in text:
        try:
            importlib.import_module("ml_dtypes")  # registers the name with NumPy
            text = text.replace(repr(BFLOAT16), "'bfloat16'")
        except ImportError:
            warnings.warn("bfloat16 elements appear as raw bytes: pip install ml_dtypes", RuntimeWarning, stacklevel=4)
    found = np.lib.format.descr_to_dtype(ast.literal_eval(text))
    return _align(found) if text.endswith(ALIGNED_SUFFIX) else found


def split_type(dtype: Any) -> tuple[Any, str | None]:
    """Returns the type for the directory entry, and the list of fields if it is a record. Raises InvalidArgument."""
    if dtype is None or (isinstance(dtype, str) and "," not in dtype):
        return BFLOAT16 if dtype == "bfloat16" else dtype, None
    import numpy as np

    found = np.dtype(dtype)
    if not found.names:
        return BFLOAT16 if found.name == "bfloat16" and found.str == BFLOAT16 else dtype, None
    with contextlib.suppress(ValueError, TypeError):
        fields = repr(found.descr) + (ALIGNED_SUFFIX if found.isalignedstruct else "")
        if not found.hasobject and len(fields.encode()) <= FIELDS_BYTES_MAX and _parse(fields) == found:
            return f"{RECORD_PREFIX}{found.itemsize}", fields
    raise InvalidArgument(
        f"a region cannot have the type {found}: use fields of plain types, in order and without overlaps"
    )


def is_record(info: RegionInfo) -> bool:
    """Returns true if the region is an array of records."""
    return (info.dtype or "").startswith(RECORD_PREFIX)


def element_type(info: RegionInfo) -> Any:
    """Returns the NumPy type of a region's elements. Raises DataLoss or FailedPrecondition."""
    if info.dtype and not regions.is_numpy_type(info.dtype):
        raise FailedPrecondition(
            f"region {info.name} has the type {info.dtype}, which NumPy lacks: use read() to get its bytes"
        )
    if not is_record(info):
        return _parse(repr(BFLOAT16)) if info.dtype == BFLOAT16 else info.dtype or "u1"
    if info._fields is None:
        text = f"the records appear as raw bytes, since region {info.name}{SUFFIX} is missing: restore it, or get the right to read it"
        warnings.warn(text, RuntimeWarning, stacklevel=3)
        return info.dtype
    with contextlib.suppress(ValueError, TypeError, SyntaxError):
        found = _parse(info._fields)
        if f"{RECORD_PREFIX}{found.itemsize}" == info.dtype:
            return found
    raise DataLoss(
        f"region {info.name}{SUFFIX} does not describe the records of {info.name}: restore it from a snapshot"
    )


def _fields_name(name: str) -> str:
    return names.shown_name(names.encode(name) + SUFFIX)


def find_fields(infos: Iterable[RegionInfo], name: str) -> RegionInfo | None:
    """Returns the region that lists the fields of the array with this name, or None."""
    fields_name = _fields_name(name)
    return next((info for info in infos if info.name == fields_name and info.dtype == f">S{info.length}"), None)


def with_fields(info: RegionInfo, fields: bytes) -> RegionInfo:
    """Returns `info` with the contents of the region that lists its fields."""
    return dataclasses.replace(info, _fields=fields.decode(errors="replace"))


def _open(grid: Any, info: RegionInfo) -> RegionBase:
    region = RegionBase(info)
    region.grid = grid
    return region


def _look_up_fields(grid: Any, name: str) -> Steps[RegionInfo | None]:
    if not names.is_plain(names.encode(name) + SUFFIX):
        return None
    return find_fields(
        (yield from regions.list_regions(grid.config, _fields_name(name), regions.any_node(grid.config))), name
    )


def load_fields(grid: Any, opening: Steps[RegionInfo]) -> Steps[RegionInfo]:
    """Runs the steps that open a region, and adds its fields if it has records."""
    info = yield from opening
    stored = (yield from _look_up_fields(grid, info.name)) if is_record(info) else None
    if stored is not None:
        with contextlib.suppress(NotFound, PermissionDenied):
            return with_fields(info, (yield from epochs.fetch(_open(grid, stored), stored.address, stored.length)))
    return info


def _store_fields(grid: Any, name: str, fields: bytes) -> Steps[None]:
    """Stores the fields of an array. Raises AlreadyExists if others are stored, so the first of several creators wins."""
    spec = regions.region_spec(grid.config, _fields_name(name), None, f">S{len(fields)}", (), None, None, None)
    with contextlib.suppress(AlreadyExists):
        stored = yield from region_requests.create(grid._options, spec, None, True)
        region, extent = _open(grid, stored), (stored.address, stored.length)
        items = [Item(COMPARE, stored.address, 1, b"\0"), Item(WRITE, *extent, fields)]
        with contextlib.suppress(CompareFailed):
            yield from epochs.execute(region, [extent], lambda: run_plan(Plan(grid.config, items), result))
        if (yield from epochs.fetch(region, *extent)) == fields:
            return
    raise AlreadyExists(
        f"region {spec.name} exists already, with other fields: choose another name, or drop that region if no "
        f"other client has created or is creating {name}"
    )


def create(grid: Any, spec: RegionInfo, fields: str | None, node: int | None, exist_ok: bool) -> Steps[RegionInfo]:
    """Creates a region. Its fields are stored first, so that no client finds the array without them."""
    is_new = False
    if fields is not None:
        if not names.is_plain(names.encode(spec.name) + SUFFIX):
            raise InvalidArgument(
                f"the name {spec.name} is too long: an array of records may have {64 - len(SUFFIX)} characters"
            )
        infos = yield from regions.list_regions(grid.config, spec.name, regions.any_node(grid.config))
        is_new = region_requests.find_existing(infos, spec, exist_ok) is None
        if is_new or (yield from _look_up_fields(grid, spec.name)) is None:
            yield from _store_fields(grid, spec.name, fields.encode())
    try:
        info = yield from load_fields(grid, region_requests.create_or_warn(grid._options, spec, node, exist_ok))
    except (InvalidArgument, ResourceExhausted):
        if is_new:
            yield from _drop_fields(grid, spec.name)
        raise
    if fields is not None and info._fields is None:  # a creator that failed has dropped them meanwhile
        yield from _store_fields(grid, spec.name, fields.encode())
        info = with_fields(info, fields.encode())
    if fields is not None and element_type(info) != _parse(fields):
        raise AlreadyExists(f"region {info.name} exists already, with other fields: {info._fields}")
    return info


def _drop_fields(grid: Any, name: str) -> Steps[None]:
    """Drops the list of fields, unless there is an array for it."""
    with contextlib.suppress(NotFound, PermissionDenied):
        if (yield from _look_up_fields(grid, name)) and all(
            info.name != name for info in (yield from regions.list_regions(grid.config, name))
        ):
            yield from region_requests.drop(grid._options, _fields_name(name))


def drop(grid: Any, name: str) -> Steps[None]:
    """Drops a region and its list of fields."""
    yield from region_requests.drop(grid._options, name)
    yield from _drop_fields(grid, names.shown_name(name))
