# SPDX-License-Identifier: Apache-2.0
"""usage: django_cache.py mcomp|redis

Measures a call of a Django cache backend. test/bench/django describes each KIND. Input and output are as in one.py."""

import os
import random
import sys

from django.conf import settings
from django.core.cache import caches
from one import SLOTS, Round, list_keys, read_rounds

TEXT = "x" * 100
NUMBERS = [f"number:{number}" for number in range(SLOTS)]
BATCH_KEYS = list_keys(10000)


def main(store: str) -> None:
    settings.configure(
        CACHES={
            "mcomp": {"BACKEND": "mcomp.django.GridCache", "LOCATION": os.environ["MCOMP_CONFIG"]},
            "redis": {
                "BACKEND": "django.core.cache.backends.redis.RedisCache",
                "LOCATION": f"redis://127.0.0.1:{os.environ['REDIS_PORT']}",
            },
        }
    )
    cache = caches[store]
    entries = {**dict.fromkeys(BATCH_KEYS, TEXT), **dict.fromkeys(NUMBERS, 0)}
    cache.set_many(entries)
    if cache.get_many(entries) != entries:
        sys.exit("the cache does not hold all keys")
    batch_keys = Round(0, "", 1, len(BATCH_KEYS), 0, 100).choose_batch
    calls = {
        "get": lambda: cache.get(random.choice(BATCH_KEYS)),
        "set": lambda: cache.set(random.choice(BATCH_KEYS), TEXT),
        "get_many": lambda: cache.get_many(batch_keys()),
        "set_many": lambda: cache.set_many(dict.fromkeys(batch_keys(), TEXT)),
        "incr": lambda: cache.incr(random.choice(NUMBERS)),
    }
    for work in read_rounds():
        work.repeat(calls[work.kind])


if __name__ == "__main__":
    main(*sys.argv[1:])
