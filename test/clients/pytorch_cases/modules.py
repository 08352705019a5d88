# SPDX-License-Identifier: Apache-2.0
"""What mcomp.torch does that PyTorch's own modules have no counterpart for."""

import contextlib
import copy
import gc
import importlib
import io
import os
import pickle
import re
import weakref
from unittest import mock

import numpy as np
import torch
from numpy.testing import assert_array_equal

from lib import case
from lib.grid import Port

from .support import TOP, GridCase, mcomp

Embedding, EmbeddingCollection = mcomp.torch.Embedding, mcomp.torch.EmbeddingCollection
replace_rows = importlib.import_module("mcomp._tables.replacing").replace_rows
IDS = torch.tensor([1, 2])


def create_optimizer(module):
    return mcomp.torch.with_tables(torch.optim.SGD(module.parameters()))


def train(module, optimizer, ids=IDS):
    optimizer.zero_grad()
    module(ids).sum().backward()
    optimizer.step()


def through_a_file(state):
    torch.save(state, file := io.BytesIO())
    return torch.load(io.BytesIO(file.getvalue()))


class Modules(GridCase):
    def test_tables_match_the_optimizers_of_pytorch(self):
        seed = int(os.environ.get("MCOMP_TEST_SEED") or torch.seed())
        torch.manual_seed(seed)
        for optimizer, theirs in (
            (mcomp.SGD(0.1), torch.optim.SGD),
            (mcomp.Adagrad(0.1), torch.optim.Adagrad),
            (mcomp.Adam(0.1), torch.optim.SparseAdam),
        ):
            manual, automatic = (Embedding(self.create_table(9, optimizer, seed=1)) for _ in range(2))
            local = torch.nn.Embedding.from_pretrained(manual(torch.arange(50)).detach(), freeze=False, sparse=True)
            # Decay and momentum must not reach the rows.
            steppers = [
                theirs(local.parameters(), lr=0.1),
                torch.optim.SGD(manual.parameters(), 0.1, 0.9, weight_decay=0.5, nesterov=True, foreach=True),
                mcomp.torch.with_tables(torch.optim.AdamW(automatic.parameters(), 0.1, weight_decay=0.5)),
            ]
            for number in range(1, 21):
                ids, factors = torch.randint(50, (2, 4, 5)), torch.randint(-64, 64, (2, 4, 5, 9)) / 64
                for module, stepper in zip((local, manual, automatic), steppers):
                    sum((module(ids[half]).mul_(factors[half])).sum() for half in range(2)).backward()
                    stepper.param_groups[0]["lr"] = rate = 0.1 / number**0.5
                    stepper.step()
                    stepper.zero_grad()
                manual.step(lr=rate, number=number)
                automatic.step()  # does nothing
                steppers[2].load_state_dict(through_a_file(steppers[2].state_dict()))
            for module in manual, automatic:
                torch.testing.assert_close(module(torch.arange(50)), local.weight, msg=f"{optimizer}, seed {seed}")

    def test_step_follows_only_an_optimizer(self):
        module = Embedding(self.create_table(scale=0))
        optimizer, scaler = torch.optim.SGD(module.parameters()), torch.amp.GradScaler("cpu")
        scaler.scale(module(IDS).sum()).backward()
        self.assertRaisesRegex(RuntimeError, "after the optimizer's", module.step)
        scaler.scale(module(IDS).sum()).backward()
        scaler.unscale_(optimizer)
        module.step()
        self.assertRaisesRegex(RuntimeError, "after the optimizer's", scaler.step, optimizer)
        (torch.inf * module(IDS).sum()).backward()
        optimizer.step()
        self.assertRaises(ValueError, module.step)
        module.step()
        self.assertEqual(len(module.table), 0)

    def test_optimizers_that_are_refused(self):
        module, with_tables = Embedding(self.create_table()), mcomp.torch.with_tables
        frozen = Embedding(self.create_table(4, None))
        self.assertRaisesRegex(ValueError, "has no optimizer.*frozen, omit with_tables", create_optimizer, frozen)
        forgotten = Embedding(self.create_table(4, None, scale=0))
        both = torch.nn.ModuleList([Embedding(self.create_table()), forgotten])
        self.assertRaisesRegex(ValueError, "has no optimizer.*load its rows", create_optimizer, both)
        forgotten.table[IDS] = 1
        create_optimizer(both)
        self.assertRaisesRegex(TypeError, "LBFGS", with_tables, torch.optim.LBFGS(module.parameters()))
        scheduler = torch.optim.lr_scheduler.StepLR(torch.optim.SGD(module.parameters()), 1)
        self.assertRaisesRegex(ValueError, "before you create a scheduler", with_tables, scheduler.optimizer)
        optimizer = with_tables(torch.optim.SGD(module.parameters(), 0))
        optimizer.param_groups[0]["lr"] = 0.1
        self.assertRaisesRegex(RuntimeError, "began with lr=0", train, module, optimizer)
        self.assertRaisesRegex(RuntimeError, "omit step", module.step, lr=0.1)

    def test_a_rate_of_zero_leaves_the_rows(self):
        for own in mcomp.SGD(0.1), mcomp.Adagrad(0.1), mcomp.Adam(0.1):
            module = Embedding(self.create_table(optimizer=own, scale=0))
            train(module, mcomp.torch.with_tables(torch.optim.SGD([{"params": module.parameters(), "lr": 0}], 0.1)))
            assert_array_equal(module.table[IDS], 0)
            train(module, create_optimizer(module))
            self.assertTrue((module.table[IDS] < 0).all())

    def test_a_step_during_the_lookup_of_another_thread(self):
        module = Embedding(self.create_table(scale=0))
        optimizer, rows = create_optimizer(module), module.tables[0].rows
        train(module, optimizer)

        def train_and_copy():
            """Trains at the point where the lookup is about to compare the parameter with its sample."""
            del rows._copy_sample
            with torch.enable_grad():
                train(module, optimizer)
            return rows._copy_sample()

        rows._copy_sample = train_and_copy
        with torch.no_grad():
            module(IDS)
        # PyTorch can crash if a thread reads a gradient that another thread is replacing.
        with mock.patch.object(torch.nn.Parameter, "grad", mock.PropertyMock(side_effect=AssertionError)):
            module(IDS)
        train(module, optimizer)
        assert_array_equal(module.table[IDS], -3)

    def test_a_failed_step_is_not_repeated(self):
        kept, dropped = self.create_table(scale=0), self.create_table(scale=0)
        module = EmbeddingCollection({"dropped": dropped, "kept": kept})
        optimizer = create_optimizer(module)
        sum(rows.sum() for rows in module({"dropped": IDS, "kept": IDS}).values()).backward()
        dropped.drop()
        self.assertRaises(mcomp.NotFound, optimizer.step)
        self.assertRaises(mcomp.NotFound, module, module.prefetch({"dropped": IDS + 5}))
        replace_rows(dropped, [])  # like a restore, this gives the handle a table again
        for _ in range(2):
            optimizer.step()
        assert_array_equal(kept[IDS], -1)
        train(lambda ids: module({"dropped": ids})["dropped"], optimizer)
        assert_array_equal(dropped[IDS], -1)

    def test_the_rows_have_the_type_of_the_model(self):
        module = Embedding(self.create_table(scale=0))
        optimizer = create_optimizer(module)
        for number, dtype in enumerate((torch.float16, torch.bfloat16, torch.float64), 1):
            self.assertEqual(module.to(dtype)(IDS).dtype, dtype)
            train(module, optimizer)
            assert_array_equal(module.table[IDS], -number)

    def test_text_ids_and_padding(self):
        table = self.create_table(ids=str)
        module, before = mcomp.torch.EmbeddingBag(table, padding_idx="<pad>"), table[["a", "b"]]
        self.assertFalse(Embedding(table, "<pad>")("<pad>").any())
        train(module, create_optimizer(module), [["a", "<pad>"], ["a", "b"]])
        np.testing.assert_allclose(table[["a", "b"]], before - [[1.5], [0.5]], atol=1e-6)
        self.assertEqual(len(table), 2)

    def test_bad_and_empty_batches(self):
        module = Embedding(self.create_table(ids="uint64"))
        self.assertRaisesRegex(TypeError, "integers", module, torch.ones(2))
        self.assertRaisesRegex(ValueError, "out of range", module, -IDS)
        self.assertRaisesRegex(KeyError, "no feature 'b'", EmbeddingCollection({"a": module.table}), {"b": IDS})
        optimizer = create_optimizer(module)
        for ids in IDS[:0], [], [2**64 - 1], torch.tensor(3), IDS.to(torch.uint8):
            train(module, optimizer, ids)
        self.assertEqual(len(module.table), 4)

    def test_a_collection_reads_distinct_ids_in_one_round(self):
        users, items = self.create_table(), self.create_table(5)
        module = EmbeddingCollection({"user": users, "item": items, "seen": self.grid.table(items.name)})
        batch = {"seen": torch.arange(40) % 20, "user": torch.arange(30), "item": torch.arange(10, 25)}
        expected = {
            feature: torch.tensor((users if feature == "user" else items)[ids]) for feature, ids in batch.items()
        }
        gather = mcomp._tables.reading.gather
        with (
            mock.patch.object(self.grid, "_run", wraps=self.grid._run) as rounds,
            mock.patch("mcomp._tables.reading.gather", wraps=gather) as gathers,
        ):
            torch.testing.assert_close(module(batch), expected)
        self.assertEqual((rounds.call_count, [len(call.args[1]) for call in gathers.call_args_list]), (1, [25, 30]))

    def test_prefetched_rows_are_current(self):
        table = self.create_table()
        module, other = EmbeddingCollection({"a": table}), Embedding(self.grid.table(table.name))
        optimizer, ids = create_optimizer(other), torch.arange(9)
        self.grid.take_snapshot(label="untrained")
        module.requires_grad_(False)  # prefetch() would skip the rows of a training batch, which are about to change
        for change in (
            lambda: None,
            lambda: train(other, optimizer),
            lambda: table.add_at(5, 1),
            lambda: self.grid.restore_snapshot("untrained", tables=[table.name]),
        ):
            ahead = module.prefetch({"a": ids})
            ahead._reads._future.result()
            change()
            for _ in range(2):
                assert_array_equal(module(ahead)["a"].detach(), table[ids])

    def test_buffers_may_be_reused_after_a_prefetch(self):
        module = EmbeddingCollection({"a": self.create_table()}, mode="sum")
        for offsets in torch.tensor([0, 1]), np.array([0, 1]), [0, 1]:
            bags = mcomp.torch.Bags(torch.arange(3), offsets, torch.ones(3))
            expected, ahead = module({"a": bags})["a"], module.prefetch({"a": bags})
            for buffer in bags:
                buffer[1] = 2
            self.assertTrue(torch.equal(module(ahead)["a"], expected))

    def test_a_module_is_collected(self):
        module = Embedding(self.create_table())
        module(IDS).sum().backward()
        parameter = weakref.ref(next(module.parameters()))
        del module
        gc.collect()
        self.assertIsNone(parameter())


class Checkpoints(GridCase):
    def test_a_model_is_not_saved_without_its_rows(self):
        module = Embedding(self.create_table(scale=0))
        module(IDS).sum().backward()
        for save in copy.deepcopy, pickle.dumps, Embedding.state_dict:
            self.assertRaisesRegex(TypeError, "lack the rows", save, module)
        module.checkpoint_rows = True
        self.assertRaisesRegex(TypeError, "lack the rows", copy.deepcopy, module)
        module.external_rows = True
        for number, other in enumerate((copy.deepcopy(module), pickle.loads(pickle.dumps(module))), 1):
            train(other, create_optimizer(other))
            assert_array_equal(module.table[IDS], -number)
            other.requires_grad_(False)
            self.assertTrue(module(IDS).requires_grad)

    def test_a_state_with_rows_replaces_the_table(self):
        for ids, old, new in ("int64", [-5, 2], [2, 9]), ("uint64", [2**63, 2], [2, 9]), (str, ["ä", "b"], ["b", "c"]):
            table = self.create_table(optimizer=mcomp.Adam(0.1), ids=ids)
            module = Embedding(table, checkpoint_rows=True)
            optimizer, empty = create_optimizer(module), module.state_dict()
            train(module, optimizer, old)
            state = through_a_file(module.state_dict())
            train(module, optimizer, new)
            self.assertRaisesRegex(RuntimeError, "checkpoint_rows=True", Embedding(table).load_state_dict, state)
            self.assertRaisesRegex(RuntimeError, "Missing key", module.load_state_dict, {})
            spoiled = {**state, "table.rows": state["table.rows"] * torch.nan}
            self.assertRaises(ValueError, module.load_state_dict, spoiled)
            self.assertEqual(len(table), 3)
            module.load_state_dict(state)
            self.assertEqual(table.lookup([*old, new[1]])[1].tolist(), [True, True, False])
            torch.testing.assert_close(module.state_dict(), state, rtol=0, atol=0)
            module.load_state_dict(empty)
            self.assertEqual(len(table), 0)
        other = Embedding(self.create_table(optimizer=mcomp.Adam(0.1), ids=str), checkpoint_rows=True)
        self.assertRaisesRegex(RuntimeError, "do not fit", other.load_state_dict, state)

    def test_adam_resumes_in_a_table_with_another_name(self):
        tables = [self.create_table(optimizer=mcomp.Adam(0.1), seed=1) for _ in range(2)]
        first, second = ((one := Embedding(table, checkpoint_rows=True), create_optimizer(one)) for table in tables)
        train(*first)
        for source, target in zip(first, second):
            target.load_state_dict(through_a_file(source.state_dict()))
        train(*first)
        train(*second)
        assert_array_equal(tables[1][IDS], tables[0][IDS])

    def test_external_rows_must_not_be_newer(self):
        table = self.create_table()
        module = Embedding(table, external_rows=True)
        optimizer = create_optimizer(module)
        train(module, optimizer)
        state = through_a_file(module.state_dict())
        self.real.mcomp("snapshot", "now", "--label", "external")
        module.load_state_dict(state)
        for step, names in (
            (lambda: train(module, optimizer), []),
            (lambda: train(module, optimizer), [f"dict/{table.name}"]),
            (lambda: table.step(7, np.ones(4)), [f"dict/{table.name}"]),
        ):
            step()
            for loader in module, Embedding(self.grid.table(table.name), external_rows=True):
                self.assertRaisesRegex(RuntimeError, "has been stepped since", loader.load_state_dict, state)
            self.real.mcomp("snapshot", "restore", "--yes", "external", *names)
            module.load_state_dict(state)

    def test_checkpoints_of_0_9(self):
        proxy, dense = torch.nn.Parameter(torch.zeros(4)), torch.nn.Linear(4, 1)
        old_optimizer = torch.optim.Adam([proxy, *dense.parameters()])
        dense(proxy).backward()
        old_optimizer.step()
        table = self.create_table(scale=0)
        model = torch.nn.Sequential(Embedding(table, external_rows=True), dense)
        optimizer = mcomp.torch.with_tables(torch.optim.Adam(model.parameters()))
        model.load_state_dict({"0.proxy": proxy.data, **dense.state_dict(prefix="1.")})
        optimizer.load_state_dict(old_optimizer.state_dict())
        train(model[0], optimizer)
        state = {**vars(torch.nn.Module()), "_parameters": {"proxy": proxy}, "table": table, "_dtype": torch.float32}
        unpickled = Embedding.__new__(Embedding)
        unpickled.__setstate__(state)
        train(unpickled, create_optimizer(unpickled))
        assert_array_equal(table[IDS], -2)


class Manual(GridCase):
    @case.only_in_full_runs
    def test_the_examples_learn(self):
        """Each block of Python on the page is a whole program. The page shows the output of the first, and the others
        print their loss at the end."""
        page = (TOP / "docs" / "use" / "pytorch.md").read_text()
        programs = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
        self.assertEqual(len(programs), 4)
        for program in programs:
            with open(path := self.real.path("example.py"), "w", encoding="utf-8") as file:
                file.write(program)
            launcher = "-m torch.distributed.run --master-addr=127.0.0.1 --nproc-per-node=2".split()
            with contextlib.closing(Port()) as port:
                launcher.append(f"--master-port={port.number}")
            output = self.run_python(*(launcher if "distributed" in program else ()), path, cwd=os.path.dirname(path))
            if program is programs[0]:
                self.assertIn(f"```text\n{output}```", page)
            else:
                self.assertLess(float(re.findall(r"loss (\d\.\d+)", output)[-1]), 0.2, output)
            for name in re.findall(r'\.table\("(\w+)"', program):
                self.grid.table(name).drop()
