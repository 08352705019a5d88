# SPDX-License-Identifier: Apache-2.0
"""The container engine of the tests, and what they have left running in it."""
import json
import os

from engine import run

TOP = os.path.abspath(os.path.join(os.path.dirname(__file__), "..", "..", ".."))
NODES = 3
MIB = 1 << 20
GIB = 1 << 30
K = 8 * MIB  # segment_size after Project.shrink()
ENGINE = None  # an engine.Engine, set by run
LIVE = []


def docker(*arguments, check=True, **options):
    """What docker printed."""
    return run("docker", *arguments, check=check, **options).stdout.strip()


def inspect(container):
    return json.loads(docker("inspect", container))[0]


def power_off(*containers):
    """Freeze the containers together, and kill them one by one: dockerd 20.10 can deadlock if several leave a network at once."""
    if containers:
        docker("pause", *containers, check=False)
    for container in containers:
        docker("kill", container, check=False)  # it may have exited


def take_down_what_is_left():
    """After an interruption, which keeps the tests from doing it themselves."""
    for project in list(LIVE):
        project.__exit__(None)
