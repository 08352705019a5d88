# SPDX-License-Identifier: Apache-2.0
"""usage: django_cache.py mcomp|redis KIND 1 SECONDS

Measures a call of a Django cache backend. test/bench/django describes each KIND. The output is that of one.py."""

import os
import random
import sys
import time

from django.conf import settings
from django.core.cache import caches
from one import BATCH_KEYS, SLOTS, Stopwatch, batch_keys

TEXT = "x" * 100
NUMBERS = [f"number:{number}" for number in range(SLOTS)]
WARM_BATCHES = 200


def main(store: str, kind: str, _calls: str, seconds: str) -> None:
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
    call = {
        "get": lambda: cache.get(random.choice(BATCH_KEYS)),
        "set": lambda: cache.set(random.choice(BATCH_KEYS), TEXT),
        "get_many": lambda: cache.get_many(batch_keys()),
        "set_many": lambda: cache.set_many(dict.fromkeys(batch_keys(), TEXT)),
        "incr": lambda: cache.incr(random.choice(NUMBERS)),
    }[kind]
    watch, more = Stopwatch(float(seconds), WARM_BATCHES) if kind.endswith("_many") else Stopwatch(float(seconds)), True
    while more:
        start = time.perf_counter_ns()
        call()
        more = watch.record(start)
    watch.report()


if __name__ == "__main__":
    main(*sys.argv[1:])
