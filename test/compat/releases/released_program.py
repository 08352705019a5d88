# SPDX-License-Identifier: Apache-2.0
"""A long-running program for the Python client of a release, which PYTHONPATH selects.

It opens the grid that its argument names. Each line of input is a JSON list with the name of a method of Program and
its arguments. The response is a line with {"value": …} or {"error": …}."""

import json
import pickle
import sys

import mcomp


class Program:
    def __init__(self, where):
        self.grid = (mcomp.Grid if where.endswith(".cfg") else mcomp.Grid.connect)(where, timeout=240)
        self.dicts = {}
        self.structures = {}

    def grow(self, name, length):
        self.grid.grow_region(name, length)

    def pickle_table(self, name):
        """Returns the pickle of a table's handle in hexadecimal. A model that torch.save() has stored contains one."""
        table = self.grid.table(name, width=1, optimizer=mcomp.SGD(lr=1), scale=0)
        table.step([7], [[1]])
        return pickle.dumps(table.shared() if hasattr(table, "shared") else table).hex()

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
