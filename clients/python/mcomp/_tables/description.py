# SPDX-License-Identifier: Apache-2.0
"""The optimizers, and what a table stores about itself."""

from __future__ import annotations

import math
import operator
import zlib
from dataclasses import dataclass
from typing import Any, NamedTuple

from .._base.units import check_flags
from ..errors import FailedPrecondition, InvalidArgument, ProtocolError

WIDTH_MAX = 4096
# in the order of the protocol's enums, which start at 1
ID_TYPES, WEIGHT_TYPES = ("int64", "uint64", "str"), ("float32", "float16", "bfloat16")
NO_OPTIMIZER, PLAIN, ADAGRAD, ROWWISE_ADAGRAD, ADAM = range(5)
FLOAT32_MIN, FLOAT32_MAX = 1.1754943508222875e-38, 3.4028234663852886e38


def check_number(value: float, what: str, minimum: float = 0.0, limit: float = FLOAT32_MAX) -> float:
    """Returns the value as a float. Raises InvalidArgument unless minimum <= value < limit."""
    if not minimum <= value < limit:
        raise InvalidArgument(f"{what} is {value}: use a number from {minimum:g} to below {limit:g}")
    return float(value)


@dataclass(frozen=True)
class SGD:
    """Gradient descent without momentum, as ``torch.optim.SGD``."""

    lr: float


@dataclass(frozen=True)
class Adagrad:
    """As ``torch.optim.Adagrad``. With ``rowwise``, a row has one sum for all its weights, which halves its size."""

    lr: float = 0.01
    eps: float = 1e-10
    rowwise: bool = False


@dataclass(frozen=True)
class Adam:
    """As ``torch.optim.SparseAdam``, except that each row counts its own steps unless :meth:`Table.step` gets a
    ``number``."""

    lr: float = 0.001
    betas: tuple[float, float] = (0.9, 0.999)
    eps: float = 1e-8


Optimizer = SGD | Adagrad | Adam


class Description(NamedTuple):
    """The fields of a TableFormat."""

    width: int = 0
    id_type: int = 1
    weight_type: int = 1
    optimizer: int = NO_OPTIMIZER
    seed: int = 0
    scale: float = 0.0
    learning_rate: float = 0.0
    epsilon: float = 0.0
    beta1: float = 0.0
    beta2: float = 0.0
    track_idle: bool = False

    @classmethod
    def from_message(cls, message: Any) -> Description:
        """Raises ProtocolError for a kind of table that this library does not know."""
        found = cls(*(getattr(message, name) for name in cls._fields))
        if not (found.width and 1 <= found.id_type <= 3 and 1 <= found.weight_type <= 3 and found.optimizer <= ADAM):
            raise ProtocolError("the table has a format that this library does not know: upgrade the library")
        return found

    @property
    def row_floats(self) -> int:
        """The number of weights and state."""
        extra = {ADAGRAD: self.width, ROWWISE_ADAGRAD: 1, ADAM: 2 * self.width + 1}
        return self.width + extra.get(self.optimizer, 0)

    def get_optimizer(self) -> Optimizer | None:
        """Returns the optimizer, with the learning rate that the table was created with."""
        if self.optimizer == ADAM:
            return Adam(self.learning_rate, (self.beta1, self.beta2), self.epsilon)
        if self.optimizer in (ADAGRAD, ROWWISE_ADAGRAD):
            return Adagrad(self.learning_rate, self.epsilon, self.optimizer == ROWWISE_ADAGRAD)
        return SGD(self.learning_rate) if self.optimizer else None

    def check_optimizer(self, optimizer: Optimizer | None) -> None:
        """Raises FailedPrecondition unless this is the table's optimizer, with any learning rate."""
        fields = {"optimizer": NO_OPTIMIZER} if optimizer is None else _optimizer_fields(optimizer)
        if self.find_difference(fields):
            raise FailedPrecondition(
                f"the table has optimizer={self.get_optimizer()}, of which only lr can change: "
                "to use another, load its rows into a new table"
            )

    def find_difference(self, expected: dict[str, Any]) -> str:
        """Describes the first of these fields that differs, or returns "". The learning rate may differ."""
        for name, value in expected.items():
            if name != "learning_rate" and getattr(self, name) != value:
                return f"{self._show(name)}, not {self._replace(**expected)._show(name)}"
        return ""

    def _show(self, name: str) -> str:
        if name == "id_type":
            return f"ids={ID_TYPES[self.id_type - 1]}"
        if name == "weight_type":
            return f"dtype={WEIGHT_TYPES[self.weight_type - 1]}"
        if name in ("width", "seed", "scale", "track_idle"):
            return f"{name}={getattr(self, name)}"
        return f"optimizer={self.get_optimizer()}"


def _parse_type(given: Any, choices: tuple[str, ...], what: str) -> int:
    name = "int64" if given is int else str(getattr(given, "__name__", given)).removeprefix("torch.")
    if name not in choices:
        raise InvalidArgument(f"{what} is {given!r}: use one of {', '.join(choices)}")
    return choices.index(name) + 1


def _optimizer_fields(optimizer: Optimizer) -> dict[str, Any]:
    if not isinstance(optimizer, (SGD, Adagrad, Adam)):
        raise TypeError(f"the optimizer is an mcomp.SGD, mcomp.Adagrad or mcomp.Adam, not {type(optimizer).__name__}")
    fields: dict[str, Any] = {"optimizer": PLAIN, "learning_rate": check_number(optimizer.lr, "lr")}
    if not isinstance(optimizer, SGD):
        fields["epsilon"] = check_number(optimizer.eps, "eps", FLOAT32_MIN)
    if isinstance(optimizer, Adagrad):
        fields["optimizer"] = ROWWISE_ADAGRAD if optimizer.rowwise else ADAGRAD
    if isinstance(optimizer, Adam):
        fields["optimizer"] = ADAM
        fields["beta1"], fields["beta2"] = (check_number(beta, "a beta", limit=1) for beta in optimizer.betas)
    return fields


def parse_arguments(
    width: int | None,
    optimizer: Optimizer | None,
    ids: Any,
    dtype: Any,
    scale: float | None,
    seed: int | None,
    track_idle: bool | None = None,
) -> dict[str, Any]:
    """Returns the fields of a Description that the application has specified."""
    fields = {} if optimizer is None else _optimizer_fields(optimizer)
    if width is not None:
        fields["width"] = int(check_number(operator.index(width), "width", 1, WIDTH_MAX + 1))
    if ids is not None:
        fields["id_type"] = _parse_type(ids, ID_TYPES, "ids")
    if dtype is not None:
        fields["weight_type"] = _parse_type(dtype, WEIGHT_TYPES, "dtype")
    if scale is not None:
        fields["scale"] = check_number(scale, "scale", limit=65504)
    if seed is not None:
        fields["seed"] = operator.index(seed) % (1 << 64)
    if track_idle is not None:
        check_flags(track_idle=track_idle)
        fields["track_idle"] = bool(track_idle)
    if optimizer is not None and fields.get("weight_type", 1) != 1:
        raise InvalidArgument("a table with an optimizer stores float32: copy its rows to a 16-bit table for serving")
    return fields


def add_defaults(name: str, fields: dict[str, Any]) -> Description:
    """Returns the description of a new table. The seed depends on the name, so that two tables start differently."""
    scale = 1 / math.sqrt(fields["width"]) if "optimizer" in fields else 0.0
    return Description(scale=scale, seed=zlib.crc32(name.encode()))._replace(**fields)
