# SPDX-License-Identifier: Apache-2.0
"""Every Python example in the README runs unchanged, and prints what the comments after print() show."""

import ast
import json
import os
import re
import shutil
import subprocess
import sys
import unittest

from support import PACKAGE, VECTORS
from lib import grid as real
from lib.waiting import PATIENCE_S


def is_literal(text):
    """Returns true if a comment is a Python literal."""
    try:
        ast.literal_eval(text)
    except (SyntaxError, ValueError):
        return False
    return True


RUN = """
import contextlib, io, json, sys, traceback
for example in json.load(sys.stdin):
    shown = io.StringIO()
    with contextlib.redirect_stdout(shown), contextlib.redirect_stderr(shown):
        try:
            exec(compile(example, "example", "exec"), {"__name__": "__main__"})
            failed = False
        except BaseException:
            traceback.print_exc()
            failed = True
    print(json.dumps([failed, shown.getvalue()]))
"""


class Readme(unittest.TestCase):
    def test_examples(self):
        text = (PACKAGE / "README.md").read_text(encoding="utf-8")
        examples = re.findall(r"^```python\n(.*?)^```$", text, re.S | re.M)
        self.assertGreaterEqual(len(examples), 6)
        with real.Grid(nodes=3, segment_size="16MiB", snapd=True) as servers:
            for name in re.findall(r'"([\w-]+\.mcsnap)"', text):
                shutil.copy(VECTORS / "snapshot" / "three_nodes.mcsnap", servers.path(name))
            environment = {**os.environ, "PYTHONPATH": str(PACKAGE)}
            environment.pop("MCOMP_CONFIG", None)
            # Run all examples in one process, since starting one takes longer than most examples.
            done = subprocess.run(
                [sys.executable, "-c", RUN],
                input=json.dumps(examples),
                cwd=servers.directory,
                env=environment,
                capture_output=True,
                text=True,
                timeout=PATIENCE_S,
                check=False,
            )
            self.assertEqual((done.returncode, done.stderr), (0, ""))
            for example, line in zip(examples, done.stdout.splitlines(), strict=True):
                with self.subTest(example):
                    failed, shown = json.loads(line)
                    self.assertFalse(failed, shown)
                    expected = [
                        comment
                        for comment in re.findall(r"print\(.*?\) +# (.*)$", example, re.M)
                        if is_literal(comment)
                    ]
                    self.assertEqual([one for one in expected if one not in shown.splitlines()], [])


if __name__ == "__main__":
    unittest.main()
