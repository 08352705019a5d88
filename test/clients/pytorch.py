#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Arrays and tables with the real PyTorch, and the example that trains with it. Unless this Python has PyTorch, the test restarts
in a cached virtual environment, which takes 6 GiB."""

import importlib.util
import io
import os
import pathlib
import re
import subprocess
import sys
import unittest
from unittest import mock

VERSION = "2.16.0"
TOP = pathlib.Path(__file__).resolve().parents[2]
PACKAGE = TOP / "clients" / "python"


def restart_with_pytorch():
    cache = os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache"
    python = pathlib.Path(cache, f"mcomp-pytorch-{VERSION}", "bin", "python")
    subprocess.run([sys.executable, "-m", "venv", python.parents[1]], check=True)
    packages = f"torch=={VERSION}", "numpy", "protobuf", "crc32c"
    subprocess.run([python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", *packages], check=True)
    os.execv(python, [python, *sys.argv])


if not importlib.util.find_spec("torch"):
    restart_with_pytorch()

import numpy as np  # noqa: E402
import torch  # noqa: E402

sys.path.insert(0, str(TOP / "test"))
from lib import case  # noqa: E402
from lib.grid import Grid  # noqa: E402
from lib.python_client import mcomp  # noqa: E402
from lib.snapshots import status  # noqa: E402
from lib.waiting import PATIENCE_S, wait_until  # noqa: E402

Embedding = importlib.import_module("mcomp.torch").Embedding


class Rows(torch.utils.data.Dataset):
    def __init__(self, array):
        self.array = array

    def __len__(self):
        return len(self.array)

    def __getitem__(self, index):
        return {"row": self.array[index], "index": index}


class PyTorch(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.real = cls.enterClassContext(Grid(nodes=2, segment_size="8MiB", snapd=True, snapshot='interval = "200ms"'))
        cls.grid = cls.enterClassContext(mcomp.Grid(cls.real.config, timeout=PATIENCE_S))
        cls.expected = torch.arange(200.0).reshape(50, 4)
        cls.array = cls.grid.create_region("a", shape=(50, 4), dtype="f4").array()
        cls.array[:] = cls.expected

    def test_a_conversion_reads_once(self):
        for convert in (torch.as_tensor, torch.tensor, torch.asarray, torch.from_dlpack):
            with mock.patch.object(self.grid, "_steps_within", wraps=self.grid._steps_within) as transfer:
                torch.testing.assert_close(convert(self.array[::-2].T), self.expected.flip(0)[::2].T)
            self.assertEqual(transfer.call_count, 1, convert)

    def test_types_that_dlpack_lacks_are_still_converted(self):
        swapped = self.grid.create_region("swapped", shape=3, dtype=">i4").array()
        swapped[:] = 7
        self.assertEqual(torch.as_tensor(swapped).tolist(), [7] * 3)

    def test_a_short_array_is_one_index(self):
        tokens = self.grid.create_region("tokens", shape=(2, 3), dtype="i8").array()
        tokens[:] = [[0, 1, 2], [3, 2, 1]]
        torch.testing.assert_close(self.expected[tokens], self.expected[tokens.read()])
        found, expected = self.expected.clone(), self.expected.clone()
        found[tokens] = expected[tokens.read()] = 0
        torch.testing.assert_close(found, expected)
        torch.testing.assert_close(torch.as_tensor(self.expected + self.array), 2 * self.expected)

    def test_a_dataset_may_return_views(self):
        for workers, context in ((0, None), (2, "fork"), (1, "spawn")):
            loader = torch.utils.data.DataLoader(
                Rows(self.array), batch_size=16, num_workers=workers, multiprocessing_context=context
            )
            torch.testing.assert_close(torch.cat([batch["row"] for batch in loader]), self.expected)

    def test_a_saved_tensor_has_the_data(self):
        self.assertRaisesRegex(TypeError, "no data", torch.save, self.array, io.BytesIO())
        torch.save({"a": torch.tensor(self.array)}, file := io.BytesIO())
        torch.testing.assert_close(torch.load(io.BytesIO(file.getvalue()))["a"], self.expected)

    def test_tables_match_the_optimizers_of_pytorch(self):
        seed = int(os.environ.get("MCOMP_TEST_SEED") or torch.seed())
        torch.manual_seed(seed)
        for optimizer, theirs in (
            (mcomp.SGD(0.1), torch.optim.SGD),
            (mcomp.Adagrad(0.1), torch.optim.Adagrad),
            (mcomp.Adam(0.1), torch.optim.SparseAdam),
        ):
            table = self.grid.table("embedding", 9, optimizer=optimizer)
            ours = Embedding(table)
            local = torch.nn.Embedding.from_pretrained(torch.tensor(table[np.arange(50)]), freeze=False, sparse=True)
            stepper = theirs(local.parameters(), lr=0.1)
            for number in range(1, 51):
                ids, factors = torch.randint(50, (2, 4, 5)), torch.randint(-64, 64, (2, 4, 5, 9)) / 64
                for module in (ours, local):
                    sum((module(ids[half]).mul_(factors[half])).sum() for half in range(2)).backward()
                stepper.param_groups[0]["lr"] = rate = 0.1 / number**0.5
                stepper.step()
                stepper.zero_grad()
                ours.step(lr=rate, number=number)
            with torch.no_grad():
                torch.testing.assert_close(ours(torch.arange(50)), local.weight, msg=f"{optimizer}, seed {seed}")
            table.drop()

    def train(self, epochs):
        """Runs the example, and returns its output."""
        return subprocess.run(
            [sys.executable, PACKAGE / "examples" / "train_embedding.py", str(epochs)],
            env={**os.environ, "PYTHONPATH": str(PACKAGE), "MCOMP_CONFIG": self.real.config},
            stdout=subprocess.PIPE,
            text=True,
            check=True,
        ).stdout

    def test_the_example_learns_and_resumes_from_its_label(self):
        first = self.train(2)
        table = self.grid.region("items").array()
        checkpoint, other = table.read(), self.grid.create_region("other", 8)
        table[::2] = np.nan  # as if an epoch had diverged
        other.write(0, b"newer")
        rounds = status(self.real)["rounds_done"]
        wait_until(lambda: status(self.real)["rounds_done"] > rounds + 20, what="20 periodic snapshots")
        self.assertEqual(self.train(2), "resumed after epoch 2\n")
        np.testing.assert_array_equal(table, checkpoint)
        self.assertEqual(other.read(0, 5), b"newer")
        losses = dict(re.findall(r"epoch (\d): loss (\S+)", first + self.train(5)))
        self.assertEqual(list(losses), list("12345"))
        self.assertLess(float(losses["5"]), 0.8 * float(losses["1"]), losses)


if __name__ == "__main__":
    case.main()
