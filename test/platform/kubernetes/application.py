# SPDX-License-Identifier: Apache-2.0
"""The manual's example of an application, in whose pod tests run client programs."""

import re

from images import CLIENT_IMAGE, TOP
from namespace import Namespace

DEPLOYMENT = "deployment/shop"
(MANIFEST,) = re.findall(r"```yaml\n(apiVersion.*?)```", (TOP / "docs/run/kubernetes.md").read_text(), re.S)


class Application:
    """Connects as the user `app`, whose Secret must be in the namespace."""

    def __init__(self, namespace: Namespace) -> None:
        self.namespace = namespace
        container = rf"\1image: {CLIENT_IMAGE}\1command: [sleep, infinity]\1resources: {{ requests: {{ cpu: 100m }} }}"
        manifest = re.sub(r"(\n +)image: .*", container, MANIFEST)
        namespace.kubectl(
            "apply", "--filename=-", stdin=manifest.replace("namespace: shop", f"namespace: {namespace.name}")
        )
        namespace.wait(DEPLOYMENT, "condition=Available")

    def shell(self, script: str) -> str:
        return self.namespace.kubectl("exec", DEPLOYMENT, "--", "sh", "-c", script)

    def python(self, program: str) -> str:
        return self.namespace.kubectl("exec", DEPLOYMENT, "--", "python3", "-c", program)
