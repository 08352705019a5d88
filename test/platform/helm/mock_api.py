# SPDX-License-Identifier: Apache-2.0
"""The part of the Kubernetes API that the chart's lookups and its hook use, with TLS on loopback."""

import json
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from chart import Objects, run

KINDS = {
    "/api/v1": ["ConfigMap", "PersistentVolumeClaim", "Service", "ServiceAccount"],
    "/apis/apps/v1": ["StatefulSet"],
    "/apis/batch/v1": ["CronJob"],
    "/apis/networking.k8s.io/v1": ["NetworkPolicy"],
    "/apis/policy/v1": ["PodDisruptionBudget"],
    "/apis/rbac.authorization.k8s.io/v1": ["Role", "RoleBinding"],
}
GROUPS = [path.split("/")[2] for path in KINDS if path.startswith("/apis/")]
DISCOVERY = {
    "/version": {"gitVersion": "v1.28.0"},
    "/api": {"versions": ["v1"]},
    "/apis": {
        "groups": [{"name": one, "versions": [{"groupVersion": f"{one}/v1", "version": "v1"}]} for one in GROUPS]
    },
}


class MockApi(ThreadingHTTPServer):
    """Objects are addressed as NAMESPACE/RESOURCE/NAME. Helm may read all, and the hook what `roles` allow."""

    request_queue_size = 64

    def __init__(self, account: Path) -> None:
        """Writes a service account's files and a kubeconfig to the directory `account`."""
        super().__init__(("127.0.0.1", 0), Handler)
        self.objects: Objects = {}
        self.roles: list[Objects] = []
        self.failures: list[int] = []  # status codes for the next reads; 200 sends incomplete JSON
        self.url = f"https://127.0.0.1:{self.server_port}"
        request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=api -keyout key -out ca.crt"
        run("openssl", *request.split(), "-addext", "subjectAltName=IP:127.0.0.1", cwd=account)
        (account / "token").write_text("hook")
        (account / "kubeconfig").touch(0o600)
        (account / "kubeconfig").write_text(
            f"clusters: [{{name: a, cluster: {{server: '{self.url}', certificate-authority: ca.crt}}}}]\n"
            "users: [{name: a, user: {token: helm}}]\n"
            "contexts: [{name: a, context: {cluster: a, user: a}}]\n"
            "current-context: a\n"
        )
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(account / "ca.crt", account / "key")
        self.socket = context.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def allows(self, verb: str, key: str) -> bool:
        namespace, resource, name = key.split("/")
        return any(
            verb in rule["verbs"] and resource in rule["resources"] and name in rule.get("resourceNames", [name])
            for role in self.roles
            if role["metadata"]["namespace"] == namespace
            for rule in role["rules"]
        )


class Handler(BaseHTTPRequestHandler):
    server: MockApi

    def log_message(self, *_: object) -> None:
        pass

    def reply(self, code: int, body: Objects) -> None:
        self.send_text(code, json.dumps(body, indent=2).encode())

    def send_text(self, code: int, text: bytes) -> None:
        self.send_response(code)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def refuse(self, code: int, reason: str) -> None:
        self.reply(code, {"apiVersion": "v1", "kind": "Status", "status": "Failure", "reason": reason, "code": code})

    @property
    def key(self) -> str:
        return self.path.partition("?")[0].partition("/namespaces/")[2]

    def is_allowed(self, verb: str) -> bool:
        token = self.headers["Authorization"]
        return token == "Bearer helm" or (token == "Bearer hook" and self.server.allows(verb, self.key))

    def do_GET(self) -> None:
        path = self.path.partition("?")[0]
        if self.server.failures:
            self.send_text(self.server.failures.pop(0), b'{"metadata": {"resourceVersion": "1"}')
        elif path in DISCOVERY:
            self.reply(200, DISCOVERY[path])
        elif path in KINDS:
            resources = [{"name": f"{kind.lower()}s", "kind": kind, "namespaced": True} for kind in KINDS[path]]
            self.reply(200, {"resources": resources})
        elif not self.is_allowed("get"):
            self.refuse(403, "Forbidden")
        elif self.key.endswith("/configmaps"):
            self.reply(200, {"apiVersion": "v1", "kind": "ConfigMapList", "items": []})
        elif self.key in self.server.objects:
            self.reply(200, self.server.objects[self.key])
        else:
            self.refuse(404, "NotFound")

    def do_PATCH(self) -> None:
        new = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        old = self.server.objects.get(self.key)
        if not self.is_allowed("patch" if old else "create"):
            self.refuse(403, "Forbidden")
        elif old and old["metadata"]["resourceVersion"] != new["metadata"]["resourceVersion"]:
            self.refuse(409, "Conflict")
        else:
            new["metadata"]["resourceVersion"] += "1"
            self.server.objects[self.key] = new
            self.reply(200, new)
