# SPDX-License-Identifier: Apache-2.0
"""A browser without a window, for pages of `mcomp web`. Speaks the DevTools protocol through a pipe."""
import base64
import json
import os
import shutil
import subprocess
import tempfile

from lib.waiting import PATIENCE_S, wait_until

NAMES = ("chromium", "chromium-browser", "google-chrome")
ERRORS = ("Runtime.exceptionThrown", "Log.entryAdded")


def path():
    """None: there is none."""
    return next(filter(None, map(shutil.which, NAMES)), None)


class Browser:
    """One page. errors: what its scripts and the browser complained about."""

    def __init__(self, width=1440, height=900, scale=1):
        self.folder = tempfile.mkdtemp(prefix="mcomp-test-")
        to_read, self.to = os.pipe()
        self.out, to_write = os.pipe()
        self.errors, self.number, self.rest, self.session = [], 0, b"", None

        def give_pipes():  # the browser expects them at these numbers
            read, write = os.dup(to_read), os.dup(to_write)
            os.dup2(read, 3)
            os.dup2(write, 4)
        self.process = subprocess.Popen(
            [path(), "--headless=new", "--remote-debugging-pipe", "--disable-gpu", "--disable-dev-shm-usage", "--no-first-run", "--hide-scrollbars",
             "--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-quic",  # it asks no other host for anything
             *(["--no-sandbox"] if os.geteuid() == 0 else []),  # root has to do without
             "--lang=en-GB", f"--user-data-dir={self.folder}", "about:blank"], preexec_fn=give_pipes, close_fds=False,
            stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, env={**os.environ, "TZ": "UTC"})
        os.close(to_read)
        os.close(to_write)
        target = self.call("Target.createTarget", url="about:blank")["targetId"]
        self.session = self.call("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        for domain in ("Page", "Runtime", "Log"):
            self.call(f"{domain}.enable")
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=scale, mobile=width < 600)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.terminate()
        self.process.wait(PATIENCE_S)
        os.close(self.to)
        os.close(self.out)
        shutil.rmtree(self.folder, ignore_errors=True)

    def _receive(self):
        while b"\0" not in self.rest:
            data = os.read(self.out, 1 << 20)
            if not data:
                raise EOFError("the browser has ended")
            self.rest += data
        message, _, self.rest = self.rest.partition(b"\0")
        return json.loads(message)

    def call(self, method, **params):
        """A command of the DevTools protocol."""
        self.number += 1
        message = {"id": self.number, "method": method, "params": params, **({"sessionId": self.session} if self.session else {})}
        data = json.dumps(message).encode() + b"\0"
        while data:
            data = data[os.write(self.to, data):]
        while True:
            answer = self._receive()
            if answer.get("method") in ERRORS:
                self.errors.append(answer["params"])
            if answer.get("id") == self.number:
                if "error" in answer:
                    raise RuntimeError(f"{method}: {answer['error']['message']}")
                return answer["result"]

    def open(self, address):
        self.call("Page.navigate", url=address)

    def run(self, script):
        """The value of an expression in the page."""
        answer = self.call("Runtime.evaluate", expression=script, returnByValue=True, awaitPromise=True)
        if "exceptionDetails" in answer:
            raise RuntimeError(answer["exceptionDetails"]["exception"].get("description", "exception"))
        return answer["result"].get("value")

    def wait(self, script, what=None):
        """Until an expression is true. It may fail before, while the page is being made."""
        def value():
            try:
                return self.run(script)
            except RuntimeError:
                return None
        return wait_until(value, what=what or script)

    def type(self, text):
        """Keys, one by one, where the focus is."""
        for key in text:
            self.press(key, text=key)

    def press(self, key, **more):
        for kind in ("keyDown", "keyUp"):
            self.call("Input.dispatchKeyEvent", type=kind, key=key, **more)

    def click(self, x, y):
        for kind in ("mousePressed", "mouseReleased"):
            self.call("Input.dispatchMouseEvent", type=kind, x=x, y=y, button="left", clickCount=1)

    def picture(self, file):
        with open(file, "wb") as out:
            out.write(base64.b64decode(self.call("Page.captureScreenshot", format="png")["data"]))
