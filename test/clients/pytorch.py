#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Arrays and tables with the real PyTorch, and the example that trains with it. Unless this Python has PyTorch, the test restarts
in a cached virtual environment, which takes 6 GiB."""

import copy
import importlib.util
import io
import os
import pathlib
import pickle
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
    uv = sys.executable, "-m", "uv", "--quiet", "--no-cache"  # needs a third of pip's CPU time
    subprocess.run([*uv, "venv", "--allow-existing", "--python", sys.executable, python.parents[1]], check=True)
    packages = f"torch=={VERSION}", "numpy", "protobuf", "crc32c"
    subprocess.run([*uv, "pip", "install", "--python", python, *packages], check=True)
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
BATCHES = torch.tensor([[1, 4, 1], [4, 2, 7]])  # one for each process


class Rows(torch.utils.data.Dataset):
    def __init__(self, array):
        self.array = array

    def __len__(self):
        return len(self.array)

    def __getitem__(self, index):
        return {"row": self.array[index], "index": index}


def train_in_parallel(rank, pickled, path):
    torch.distributed.init_process_group("gloo", init_method=f"file://{path}", rank=rank, world_size=len(BATCHES))
    model = pickle.loads(pickled)
    parallel = torch.nn.parallel.DistributedDataParallel(model, gradient_as_bucket_view=True)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.5)
    for _ in range(3):
        optimizer.zero_grad()
        (parallel(BATCHES[rank]).square().sum() / 10).backward()
        optimizer.step()
        model[0].step()
        torch.distributed.barrier()
    torch.distributed.destroy_process_group()


class PyTorch(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.real = cls.enterClassContext(Grid(nodes=2, segment_size="8MiB", snapd=True, snapshot='interval = "200ms"'))
        cls.grid = cls.enterClassContext(mcomp.Grid(cls.real.config, timeout=PATIENCE_S))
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

    def create_models(self):
        """Returns two equal models, of which the first has its embeddings in a table."""
        table = self.grid.table("habits", 3, optimizer=mcomp.SGD(0.5), seed=1)
        self.addCleanup(table.drop)
        local = torch.nn.Embedding.from_pretrained(torch.tensor(table[np.arange(9)]), freeze=False)
        torch.manual_seed(1)
        layer = torch.nn.Linear(3, 2)
        return torch.nn.Sequential(Embedding(table), layer), torch.nn.Sequential(local, copy.deepcopy(layer))

    def test_what_is_done_to_gradients_reaches_the_table(self):
        ids = torch.tensor([[1, 4, 1], [7, 1, 4]])

        def backward(model):
            (9 * model(ids).square().sum() + model(ids[0] + 1).sum()).backward()

        def clip_norm(model, _):
            backward(model)
            backward(model)
            torch.nn.utils.clip_grad_norm_(model.parameters(), 0.7)

        def clip_value(model, _):
            backward(model)
            torch.nn.utils.clip_grad_value_(model.parameters(), 0.3)

        def discard(model, optimizer):
            for clear in model.zero_grad, optimizer.zero_grad, lambda: model.zero_grad(set_to_none=False):
                model(ids + 1).sum().backward()
                clear()
            model(ids).sum().backward()

        def scale(model, optimizer):
            scaler = torch.amp.GradScaler("cpu")
            scaler.scale(model(ids).square().sum()).backward()
            scaler.unscale_(optimizer)
            torch.nn.utils.clip_grad_norm_(model.parameters(), 0.7)

        def penalize(model, _):
            (model(ids).sum() + model[1].weight.square().sum()).backward()
            sum(0 * one.square().sum() for one in model.parameters()).backward()

        def inspect(model, _):
            model(ids).sum().backward()
            torch.autograd.grad(model(ids + 1).sum(), list(model.parameters()))

        def compiled(model, _):
            torch.compile(model, backend="aot_eager")(ids).sum().backward()

        def freeze(model, _):
            model[0].requires_grad_(False)
            backward(model)

        ours, theirs = self.create_models()
        for habit in clip_norm, clip_value, discard, scale, penalize, inspect, compiled, freeze:
            for model in ours, theirs:
                optimizer = torch.optim.SGD(model.parameters(), lr=0.5)
                optimizer.zero_grad()
                habit(model, optimizer)
                optimizer.step()
            ours[0].step()
            torch.testing.assert_close(ours[0](torch.arange(9)), theirs[0].weight, msg=habit.__name__)
            torch.testing.assert_close(ours[1].weight, theirs[1].weight, msg=habit.__name__)

    def test_steps_that_cannot_be_taken(self):
        model, ids = self.create_models()[0], torch.arange(9)
        optimizer, scaler = torch.optim.SGD(model.parameters(), lr=0.5), torch.amp.GradScaler("cpu")
        before = model[0].table[ids.numpy()]
        scaler.scale(1e36 * model[0](ids).sum()).backward()
        scaler.step(optimizer)
        scaler.update()
        model[0].step()
        self.assertEqual(scaler.get_scale(), 32768)
        del scaler
        model(ids).sum().backward()
        model[1].weight.grad.fill_(torch.inf)  # only another parameter overflows
        torch.nn.utils.clip_grad_norm_(model.parameters(), 1)
        model[0].step()
        (torch.inf * model(ids).sum()).backward()
        self.assertRaises(ValueError, model[0].step)
        model(ids).sum().backward()
        optimizer.zero_grad()
        self.assertRaisesRegex(RuntimeError, "call step\\(\\) before it", model[0].step)
        model(ids).sum().backward()
        model[0].proxy.grad.add_(1e-6)
        self.assertRaisesRegex(RuntimeError, "not added to", model[0].step)
        (model[0].proxy.grad,) = torch.autograd.grad(model(ids).sum(), model[0].proxy)
        self.assertRaisesRegex(RuntimeError, "use backward", model[0].step)
        np.testing.assert_array_equal(model[0].table[ids.numpy()], before)
        scaler = torch.amp.GradScaler("cpu")  # too late for the search at the first step
        scaler.scale(model(ids).sum()).backward()
        model[0].step()
        self.assertRaisesRegex(RuntimeError, "after the optimizer's", scaler.step, optimizer)

    def test_scaled_gradients_are_not_applied(self):
        class Subclass(torch.amp.GradScaler):
            pass

        model, ids = self.create_models()[0], torch.arange(9)
        before = model[0].table[ids.numpy()]
        for kind in torch.amp.GradScaler, Subclass:
            scaler = kind("cpu")
            scaler.scale(model(ids).sum()).backward()
            self.assertRaisesRegex(RuntimeError, "has not unscaled", model[0].step)  # too early
            scaler.scale(model(ids).sum()).backward()
            scaler.step(torch.optim.SGD(model[1].parameters(), lr=0.5))  # without the proxy
            self.assertRaisesRegex(RuntimeError, "has not unscaled", model[0].step)
        np.testing.assert_array_equal(model[0].table[ids.numpy()], before)
        scaler = torch.amp.GradScaler("cpu", enabled=False)
        scaler.scale(model[0](ids).sum()).backward()
        model[0].step()
        np.testing.assert_array_equal(model[0].table[ids.numpy()], before - 0.5)

    def test_optimizers_that_change_gradients(self):
        model, ids = self.create_models()[0], torch.arange(2)
        table = model[0].table
        for options in {"momentum": 0.9, "nesterov": True, "foreach": True}, {"fused": True}:
            optimizer, scaler = torch.optim.SGD(model.parameters(), lr=0.5, **options), torch.amp.GradScaler("cpu")
            table[[0, 1]] = 0
            for factor in 1, 1e36, 1:
                scaler.scale(factor * model[0](ids).sum()).backward()
                scaler.step(optimizer)
                scaler.update()
                model[0].step()
                optimizer.zero_grad()
            np.testing.assert_array_equal(table[[0, 1]], -1, str(options))

    def test_the_rows_have_the_type_of_the_model(self):
        model, ids = self.create_models()[0], torch.arange(2)
        for dtype in torch.float16, torch.bfloat16, torch.float64:
            before = model[0].table[ids.numpy()]
            self.assertEqual(model.to(dtype)(ids).dtype, dtype)
            model[0](ids).sum().backward()
            model[0].step()
            np.testing.assert_array_equal(model[0].table[ids.numpy()], before - 0.5)

    def test_a_model_is_not_saved_without_its_rows(self):
        model, ids = self.create_models()[0], torch.arange(2)
        model(ids).sum().backward()
        for save in copy.deepcopy, lambda model: torch.save(model, io.BytesIO()), lambda model: model.state_dict():
            self.assertRaisesRegex(TypeError, "lack the rows", save, model)
        model[0].external_rows = True
        model.load_state_dict(model.state_dict())
        before, other = model[0].table[ids.numpy()], copy.deepcopy(model)
        other[0](ids).sum().backward()
        other[0].step()
        np.testing.assert_array_equal(model[0].table[ids.numpy()], before - 0.5)

    def test_distributed_data_parallel(self):
        ours, theirs = self.create_models()
        ours[0].external_rows = True
        self.enterContext(mock.patch.dict(os.environ, GLOO_SOCKET_IFNAME="lo"))
        torch.multiprocessing.spawn(train_in_parallel, (pickle.dumps(ours), self.real.path("rendezvous")), 2)
        optimizer = torch.optim.SGD(theirs.parameters(), lr=0.5)
        for _ in range(3):
            optimizer.zero_grad()
            (theirs(BATCHES).square().sum() / 20).backward()
            optimizer.step()
        torch.testing.assert_close(ours[0](torch.arange(9)), theirs[0].weight)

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
