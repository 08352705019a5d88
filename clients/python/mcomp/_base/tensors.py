# SPDX-License-Identifier: Apache-2.0
"""Converts PyTorch's tensors for NumPy. Never imports PyTorch."""

from __future__ import annotations

import sys
from typing import Any

SHORT_LIST_MAX = 64  # of a longer list, only the first item is examined


def _has_tensor(value: Any, tensor_type: type) -> bool:
    if type(value) in (list, tuple):
        return any(_has_tensor(item, tensor_type) for item in (value if len(value) <= SHORT_LIST_MAX else value[:1]))
    return isinstance(value, tensor_type)


def to_host(value: Any) -> Any:
    """Replaces tensors on any device with NumPy arrays or scalars, also in lists and tuples. An array may share the
    tensor's memory. Floating-point types that NumPy lacks become float32, which holds their values exactly."""
    torch = sys.modules.get("torch")
    tensor_type = getattr(torch, "Tensor", None)
    if torch is None or tensor_type is None or not _has_tensor(value, tensor_type):
        return value
    if not isinstance(value, tensor_type):
        return type(value)(map(to_host, value))
    if value.is_floating_point() and value.dtype not in (torch.float16, torch.float32, torch.float64):
        value = value.float()
    array = value.numpy(force=True)
    return array if array.ndim else array[()]
