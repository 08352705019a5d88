# SPDX-License-Identifier: Apache-2.0
"""Runs released_program.py with the Python client of a release."""

import json
import os
import subprocess
import sys

from lib import releases


class Refused(Exception):
    """The program has reported an error."""


class PythonProgram:
    """One long-running process of released_program.py, whose methods it has. A release of None means this version."""

    def __init__(self, release, where):
        top = releases.sources(release) if release else releases.TOP
        environment = dict(os.environ, PYTHONPATH=os.path.join(top, "clients", "python"))
        self.process = subprocess.Popen(
            [sys.executable, os.path.join(os.path.dirname(os.path.abspath(__file__)), "released_program.py"), where],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env=environment,
        )

    def close(self):
        self.process.communicate()

    def __getattr__(self, method):
        def call(*arguments):
            print(json.dumps([method, *arguments]), file=self.process.stdin, flush=True)
            response = json.loads(self.process.stdout.readline())
            if "error" in response:
                raise Refused(response["error"])
            return response["value"]

        return call
