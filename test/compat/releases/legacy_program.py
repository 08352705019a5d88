# SPDX-License-Identifier: Apache-2.0
"""A long-running program for the Python client of an earlier release, which PYTHONPATH selects.

It opens the grid that its argument names. Each line of input is a JSON list with the name of a method of Program and
its arguments. The response is a line with {"value": …} or {"error": …}."""

import json
import sys

import mcomp


class Program:
    def __init__(self, where):
        self.grid = (mcomp.Grid if where.endswith(".cfg") else mcomp.Grid.connect)(where, timeout=240)
        self.dicts = {}
        self.structures = {}

    def size(self):
        return self.grid.size

    def names(self):
        return [region.name for region in self.grid.regions()]

    def create(self, name):
        self.grid.create_region(name, 4096)

    def grow(self, name, length):
        self.grid.grow_region(name, length)

    def drop(self, name):
        self.grid.drop_region(name)

    def read(self, name):
        return self.grid.region(name).read(0, 1).hex()

    def write(self, name):
        self.grid.region(name).write(0, b"x")

    def transfer(self, source, target):
        self.grid.transaction().add(self.grid.region(source).address(), -1).add(
            self.grid.region(target).address(), 1
        ).commit()

    def try_lock(self, name):
        self.grid.lock(name, wait=False).release()

    def count(self, name, key):
        """Uses the same handle each time, which must follow the dictionary."""
        if name not in self.dicts:
            self.dicts[name] = self.grid.dict(name)
        return self.dicts[name].add(key, 1)

    def allow(self, name, key, limit, per):
        return bool(self.grid.limiter(name, limit, per=per).allow(key))

    def fill(self, region, first, count):
        """Stores values of 3,900 bytes in the dictionary, queue or log of a region, with the same handle each time."""
        kind, name = region.split("/")
        if region not in self.structures:
            self.structures[region] = getattr(self.grid, kind)(name)
        structure = self.structures[region]
        for number in range(first, first + count):
            value = f"{number:010}" * 390
            if kind == "dict":
                structure[str(number)] = value
            else:
                (structure.put if kind == "jobs" else structure.append)(value)

    def restore(self, path):
        self.grid.restore_snapshot(path)

    def read_snapshot(self, path, place):
        with mcomp.Snapshot(path) as snapshot:
            return (snapshot.region(place)[:1] if isinstance(place, str) else snapshot.read(place, 1)).hex()


def main():
    program = Program(sys.argv[1])
    for line in sys.stdin:
        method, *arguments = json.loads(line)
        try:
            response = {"value": getattr(program, method)(*arguments)}
        except mcomp.Error as error:
            response = {"error": str(error)}
        print(json.dumps(response), flush=True)


if __name__ == "__main__":
    main()
