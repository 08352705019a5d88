# SPDX-License-Identifier: Apache-2.0
"""Opens a table, and sends its read-only requests."""

from __future__ import annotations

import contextlib
import os
import zlib
from collections.abc import Iterable
from typing import Any

from .._base import names
from .._base.units import Size
from .._conn.ops import Question
from .._data import region_requests
from .._data.calls import Call, explain_old_server, result
from .._data.driver import Steps
from .._structures.batches import _RoundOp
from .._structures.layout import Layout, PartLocation, toggle_id
from .._structures.long_puts import get_max_message
from .._structures.parts import Structure
from ..errors import Error, FailedPrecondition, InvalidArgument, NotFound
from .activity import Activity, get_activity
from .description import Description, add_defaults

REQUEST_BYTES = 1 << 20  # of the rows in one request or response
ROUND_REQUESTS_MAX = 32
SPREAD_NAME_MAX = 55  # the longest name that leaves room for the prefix of any part


def get_table_id(layout: Layout) -> int:
    """Returns the number that distinguishes a table from earlier and later ones with its name."""
    return toggle_id(layout.parts[0].id, layout.parts[0].info)


class TableParts(Structure):
    """The regions of a table, which are those of a dictionary. Only the first open may create them."""

    # How many existing rows, and how many new ones, a node takes in one request. Nodes of version 0.9 do not report it.
    # Any guess is safe, since the rows that a node has not taken are sent again.
    step_rows, step_new_rows = 512, 256
    # The id and creation time of the table that this handle may change. A handle that version 0.9 has pickled, as in a
    # saved model, has neither, and adopts the table that it finds first.
    table_id = created_ns = 0

    def __init__(self, grid: Any, name: str, fields: dict[str, Any], size: Size | None, nodes: int | None) -> None:
        super().__init__(grid, "dict/", name, size, {})
        count = grid.config.nodes
        if nodes is not None and not 1 <= nodes <= count:
            raise InvalidArgument(f"{name} cannot be on {nodes} nodes: the grid has {count}")
        self.nodes = nodes or (count if len(names.encode(self.region)) - len("dict/") <= SPREAD_NAME_MAX else 1)
        # Each handle checks the description itself, so the token keeps it from sharing another's open or layout.
        self.options = {"dict": {"parts": self.nodes}, "table": os.urandom(16)}
        self.must_exist, self.expected = "width" not in fields, fields
        self.description = Description() if self.must_exist else add_defaults(self.name, fields)
        self.tracks_idle = self.description.track_idle
        self.new_share = 1.0  # of the rows in recent steps, which limits how many a node takes at once

    @property
    def spec(self) -> tuple[Any, ...]:
        return self.region, self.options["table"]

    @property
    def activity(self) -> Activity:
        """What this process has done to the table, through any handle."""
        return get_activity(self.grid.config, self.region)

    def read_table_id(self) -> Steps[int]:
        """Returns the id of the table that has the name now."""
        self.unshare_layout()
        self.layout = None
        self.suspects.add(0)  # so that a node confirms it
        return get_table_id((yield from self.get_layout()))

    def open(self) -> Steps[None]:
        """Opens or creates the table."""
        self._adopt((yield from self.get_layout()))
        self.must_exist = True

    def _adopt(self, layout: Layout) -> None:
        self.table_id, self.created_ns = get_table_id(layout), layout.parts[0].info.created_ns

    def _hash_name(self) -> int:
        return zlib.crc32(names.stored_name(self.region).encode())

    def choose_id(self) -> int:
        """The low half of the id records the name under which the table is created. A restored table is created under
        a temporary name, so that tells the two apart."""
        return int.from_bytes(os.urandom(4)) << 32 | self._hash_name()

    def check_change(self, layout: Layout) -> None:
        """Raises NotFound if the handle's table was dropped, and a program has created another. Follows a restored
        table, and an earlier one that a restore of the whole grid has brought back."""
        table_id = get_table_id(layout)
        if table_id == self.table_id:
            return
        is_newer = self.table_id != 0 and layout.parts[0].info.created_ns > self.created_ns
        if is_newer and table_id & 0xFFFFFFFF == self._hash_name():
            self.unshare_layout()
            self.layout = None  # a restore may replace that table
            raise NotFound(
                f"the table {self.name} was dropped, and another was created with its name: to change that one, open "
                "it with grid.table()"
            )
        self._adopt(layout)

    def drop(self) -> Steps[None]:
        self.unshare_layout()
        self.layout = None
        with contextlib.suppress(NotFound):
            yield from self.get_layout()  # refuses another kind of table that has taken the name
        self.unshare_layout()
        self.layout = None
        yield from region_requests.drop_as(self.grid._options, self.region, "table")

    def build_open(self, fields: dict[str, Any]) -> dict[str, Any]:
        options = fields.pop("dict", None)
        return {**fields, "table": {} if options is None else {"format": self.description._asdict(), "dict": options}}

    def check_part(self, found: Any) -> None:
        if not found.HasField("table"):
            raise FailedPrecondition(f"{self.name} is not a table")
        description = Description.from_message(found.table)
        expected = self.expected
        if self.table_id and not description.optimizer:  # a publication may have brought another seed and scale
            expected = {**expected, "seed": description.seed, "scale": description.scale}
        difference = description.find_difference(expected)
        if difference:
            raise FailedPrecondition(f"the table {self.name} has {difference}")
        self.description, self.expected = description, description._asdict()
        if found.step_rows and found.step_new_rows:
            self.step_rows, self.step_new_rows = found.step_rows, found.step_new_rows

    def check_state(self, found: Any) -> Any:
        return found.dict

    def get_request_bytes(self, node: int) -> int:
        """Returns how many bytes of rows and ids a request to this node may have."""
        return min(REQUEST_BYTES, get_max_message(self.grid, node))

    def forget_parts(self, layout: Layout, parts: Iterable[PartLocation]) -> None:
        """Like forget(), for several parts."""
        for part in parts:
            self.forget(layout, part)

    def ask(self, questions: list[Question], operation: str) -> Steps[list[Any]]:
        """Sends requests at once. Returns their results, with None where a part has moved."""
        results: list[Any] = [None] * len(questions)
        call: Call[Any] = Call(
            (), lambda engine, timeout: _RoundOp(engine, timeout, questions, results, ()).begin(), result
        )
        call.round = questions, results
        try:
            yield call.named(operation)
        except Error as error:
            self.unshare_layout()
            self.layout = None  # the table may have left a node that is down
            raise explain_old_server(error, error.node or 0, "tables") from None
        return results
