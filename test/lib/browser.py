# SPDX-License-Identifier: Apache-2.0
"""A headless browser for the pages of `mcomp web`, driven by the DevTools protocol over a pipe."""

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
    """Returns the path of an installed browser, or None."""
    return next(filter(None, map(shutil.which, NAMES)), None)


class Browser:
    """A browser with one page. `errors` collects script exceptions and the browser's log entries."""

    def __init__(self, width=1440, height=900, scale=1):
        self.profile_directory = tempfile.mkdtemp(prefix="mcomp-test-")
        to_read, self.to = os.pipe()
        self.out, to_write = os.pipe()
        self.errors, self.last_id, self.buffer, self.session = [], 0, b"", None

        def redirect_pipes():  # the browser expects the pipes on descriptors 3 and 4
            read, write = os.dup(to_read), os.dup(to_write)
            os.dup2(read, 3)
            os.dup2(write, 4)

        self.process = subprocess.Popen(
            [
                path(),
                "--headless=new",
                "--remote-debugging-pipe",
                "--disable-gpu",
                "--disable-dev-shm-usage",
                "--no-first-run",
                "--hide-scrollbars",
                # no traffic to other hosts
                "--disable-background-networking",
                "--disable-component-update",
                "--disable-sync",
                "--disable-quic",
                *(["--no-sandbox"] if os.geteuid() == 0 else []),  # the sandbox does not work as root
                "--lang=en-GB",
                f"--user-data-dir={self.profile_directory}",
                "about:blank",
            ],
            preexec_fn=redirect_pipes,
            close_fds=False,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            env={**os.environ, "TZ": "UTC", "TMPDIR": self.profile_directory},
        )
        os.close(to_read)
        os.close(to_write)
        target = self.call("Target.createTarget", url="about:blank")["targetId"]
        self.session = self.call("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        for domain in ("Page", "Runtime", "Log"):
            self.call(f"{domain}.enable")
        self.resize(width, height, scale)

    def resize(self, width, height, scale=1):
        self.call(
            "Emulation.setDeviceMetricsOverride",
            width=width,
            height=height,
            deviceScaleFactor=scale,
            mobile=width < 600,
        )

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.terminate()
        self.process.wait(PATIENCE_S)
        os.close(self.to)
        os.close(self.out)
        shutil.rmtree(self.profile_directory, ignore_errors=True)

    def _receive(self):
        while b"\0" not in self.buffer:
            data = os.read(self.out, 1 << 20)
            if not data:
                raise EOFError("the browser has ended")
            self.buffer += data
        message, _, self.buffer = self.buffer.partition(b"\0")
        return json.loads(message)

    def call(self, method, **params):
        """Sends a DevTools command and returns its result."""
        self.last_id += 1
        message = {
            "id": self.last_id,
            "method": method,
            "params": params,
            **({"sessionId": self.session} if self.session else {}),
        }
        data = json.dumps(message).encode() + b"\0"
        while data:
            data = data[os.write(self.to, data) :]
        while True:
            response = self._receive()
            if response.get("method") in ERRORS:
                self.errors.append(response["params"])
            if response.get("id") == self.last_id:
                if "error" in response:
                    raise RuntimeError(f"{method}: {response['error']['message']}")
                return response["result"]

    def open(self, address):
        self.call("Page.navigate", url=address)

    def run(self, script):
        """Evaluates a JavaScript expression in the page and returns its value."""
        response = self.call("Runtime.evaluate", expression=script, returnByValue=True, awaitPromise=True)
        if "exceptionDetails" in response:
            raise RuntimeError(response["exceptionDetails"]["exception"].get("description", "exception"))
        return response["result"].get("value")

    def wait(self, script, what=None):
        """Waits until an expression is true. Ignores exceptions, since the page may still be loading."""

        def value():
            try:
                return self.run(script)
            except RuntimeError:
                return None

        try:
            return wait_until(value, what=what or script)
        except AssertionError as error:
            raise AssertionError(f"{error}. The page shows:\n{self.run('document.body?.innerText')}") from None

    def type(self, text):
        """Types the text into the focused element, one key at a time."""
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
