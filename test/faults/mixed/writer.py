# SPDX-License-Identifier: Apache-2.0
"""usage: writer.py URL OPTIONS

A client for concurrent_actions.py, with the library in $PYTHONPATH. For each line of input, it makes a list of calls,
and prints the list of their [result, error]. All of that is JSON, as are the OPTIONS of mcomp.Grid().
"""

from __future__ import annotations

import functools
import json
import logging
import sys
from typing import Any

import mcomp

logging.getLogger("mcomp").setLevel(logging.ERROR)
client = mcomp.Grid(sys.argv[1], **json.loads(sys.argv[2]))


@functools.cache
def open_structure(name: str) -> Any:
    kind, _, short = name.partition("/")
    return getattr(client, kind)(short)


def finish_job(queue: Any) -> str | None:
    job = queue.take()
    return job.data if job and job.done() else None


def increment_under_lock(dictionary: Any, key: str) -> int:
    lock = client.lock("writers", lease=30)
    try:
        value = dictionary.get(key, 0) + 1
        client.transaction().fence(lock).put(dictionary, key, value).commit()
        return value
    finally:
        lock.release()


def place_order(dictionary: Any, key: str, value: str, queue: str) -> None:
    txn = client.transaction().put(dictionary, key, value).add(dictionary, "orders", 1)
    txn.put(open_structure(queue), value).commit()


CALLS = {
    "put": lambda dictionary, key, value: dictionary.put(key, value),
    "add": lambda dictionary, key: dictionary.add(key, 1),
    "append": lambda log, value: log.append(value),
    "finish": finish_job,
    "increment": increment_under_lock,
    "order": place_order,
}


def attempt(verb: str, name: str, *arguments: str) -> tuple[object, str | None]:
    try:
        if verb == "add_at":  # The region may be new each time.
            return client.region(name).array().add_at([0], 1), None
        return CALLS[verb](open_structure(name), *arguments), None
    except mcomp.Error as error:
        return None, repr(error)


for line in sys.stdin:
    print(json.dumps([attempt(*call) for call in json.loads(line)]), flush=True)
