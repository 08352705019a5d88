# SPDX-License-Identifier: Apache-2.0
"""Arrays as tensors, tensors as arguments, and the example that trains an array."""

import asyncio
import io
import re
from unittest import mock

import numpy as np
import torch
import torch._lazy.ts_backend

from lib import case
from lib.grid import Grid
from lib.snapshots import status
from lib.waiting import PATIENCE_S, wait_until

from .support import PACKAGE, GridCase, mcomp

CALLS = """
table[ids]
ids[0] in table
table.step(ids, ones)
table.step(list(ids), list(ones))
table.top_k(ones, 2)
table[ids] = ones
table[ids] += ones
table[ids[0]] -= ones[0, 0]
table.load([(ids, ones)])
del table[ids[:1]]
array[ids]
array[ids[0]]
array[ids, ids]
array[list(ids)]
array[ids[0] : ids[1]]
array[mask]
array.take(ids, 0)
array.flat[ids]
array.add_at(ids, ones)
np.add.at(array, ids, ones)
array[:2] = ones
array[ids] = ones
array[mask] = ones[0]
array[:2] += ones
array[ids] *= ones
array[0, 0] = ones[0, 0]
array[0, 0] += ones[0, 0]
array.flat[ids] = ones[0, :2]
array.put(ids, ones[0, :2])
array[5].fill(ones[0, 0])
np.copyto(array[:2], ones)
""".strip().splitlines()


class Rows(torch.utils.data.Dataset):
    def __init__(self, array):
        self.array = array

    def __len__(self):
        return len(self.array)

    def __getitem__(self, index):
        return {"row": self.array[index], "index": index}


class Arrays(GridCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        torch._lazy.ts_backend.init()
        cls.expected = torch.arange(200.0).reshape(50, 4)
        cls.array = cls.grid.create_region("a", shape=(50, 4), dtype="f4").array()
        cls.array[:] = cls.expected

    def test_a_conversion_reads_once(self):
        kind = type(self.array)
        for convert in (torch.as_tensor, torch.tensor, torch.asarray, torch.from_dlpack):
            with mock.patch.object(kind, "_fetch", autospec=True, side_effect=kind._fetch) as transfer:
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

    @case.only_in_full_runs
    def test_a_dataset_may_return_views(self):
        for workers, context in ((0, None), (2, "fork"), (1, "spawn")):
            loader = torch.utils.data.DataLoader(
                Rows(self.array), batch_size=16, num_workers=workers, multiprocessing_context=context
            )
            torch.testing.assert_close(torch.cat([batch["row"] for batch in loader]), self.expected)

    def test_compiled_code_loses_no_update(self):
        counts = self.array.grid.create_region("counts", shape=4, dtype="i8").array()
        table = self.array.grid.table("counts", 1)

        def count(x):
            counts[0] += 1
            return x + 1

        def assign(x):
            table[7] = 1
            return x + 1

        for function in count, assign:
            with self.assertRaisesRegex(RuntimeError, "torch.compiler.disable"):
                torch.compile(function, backend="eager")(torch.ones(1))
            uncompiled = torch.compiler.disable(function)
            torch.compile(lambda x, call=uncompiled: call(x) + 1, backend="eager")(torch.ones(1))
        self.assertEqual((counts[0], table[7].tolist()), (1, [1]))

    def test_a_saved_tensor_has_the_data(self):
        self.assertRaisesRegex(TypeError, "no data", torch.save, self.array, io.BytesIO())
        torch.save({"a": torch.tensor(self.array)}, file := io.BytesIO())
        torch.testing.assert_close(torch.load(io.BytesIO(file.getvalue()))["a"], self.expected)

    def run_calls(self, convert):
        """Returns the result of each call, and the contents after it."""
        table, array = self.create_table(seed=1), self.grid.create_region("calls", shape=(8, 4), dtype="f4").array()
        given = {"ids": torch.tensor([1, 3]), "ones": torch.full((2, 4), 1.5), "mask": torch.arange(8) > 5}
        names = {"table": table, "array": array, "np": np, **{name: convert(one) for name, one in given.items()}}
        results = {}
        for call in CALLS:
            found = (exec if "= " in call or call.startswith("del") else eval)(call, names)
            results[call] = repr(np.asarray(found)), table[np.arange(8)].tolist(), array.tolist()

        async def write():
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                other = (await grid.region("calls")).array()
                await other[names["ids"]].write(names["ones"])
                await other[6:].write(names["ones"])
                await other[4].fill(names["ones"][0, 0])
                await other.add_at(names["ids"], names["ones"])
                return (await other.read()).tolist()

        results["asyncio"] = asyncio.run(write())
        self.grid.drop_region("calls")
        return results

    def test_tensors_on_any_device_serve_as_arguments(self):
        """NumPy cannot read the tensors of the device "lazy", just as those of a GPU."""
        expected = self.run_calls(torch.Tensor.numpy)
        for convert in (
            lambda tensor: tensor.to("lazy"),
            lambda tensor: (
                tensor.bfloat16().requires_grad_()
                if tensor.is_floating_point()
                else tensor.int()
                if tensor.dtype == torch.int64
                else tensor
            ),
        ):
            for call, found in self.run_calls(convert).items():
                self.assertEqual(found, expected[call], call)

    @case.only_in_full_runs
    def test_a_module_takes_ids_on_any_device(self):
        module = mcomp.torch.Embedding(self.create_table(scale=0))
        optimizer = mcomp.torch.with_tables(torch.optim.SGD(module.parameters()))
        rows = module(torch.tensor([1, 2, 1]).to("lazy"))
        rows.sum().backward()
        optimizer.step()
        self.assertEqual((rows.device.type, module.table[[1, 2]][:, 0].tolist()), ("lazy", [-2, -1]))

    def train(self, epochs):
        """Runs the example, and returns its output."""
        return self.run_python(PACKAGE / "examples" / "train_embedding.py", str(epochs))

    @case.only_in_full_runs
    def test_the_example_learns_and_resumes_from_its_label(self):
        self.real = self.enterContext(Grid(nodes=2, segment_size="8MiB", snapd=True, snapshot='interval = "200ms"'))
        self.grid = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S))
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
