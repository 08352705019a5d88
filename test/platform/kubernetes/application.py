# SPDX-License-Identifier: Apache-2.0
"""An application's pod, in which tests run client programs."""

from images import CLIENT_IMAGE
from namespace import Namespace

POD = f"""
apiVersion: v1
kind: Pod
metadata: {{ name: app }}
spec:
  terminationGracePeriodSeconds: 1
  securityContext: {{ runAsNonRoot: true, fsGroup: 1000, seccompProfile: {{ type: RuntimeDefault }} }}
  containers:
    - name: app
      image: {CLIENT_IMAGE}
      command: [sleep, infinity]
      resources: {{ requests: {{ cpu: 100m }} }}
      securityContext: {{ allowPrivilegeEscalation: false, capabilities: {{ drop: [ALL] }} }}
      env:
        - {{ name: MCOMP_URL, valueFrom: {{ secretKeyRef: {{ name: mcomp-user-app, key: url }} }} }}
        - {{ name: MCOMP_CA, value: /mcomp/ca.crt }}
        - {{ name: MCOMP_CERT, value: /mcomp/user.crt }}
        - {{ name: MCOMP_KEY, value: /mcomp/user.key }}
      volumeMounts: [{{ name: mcomp, mountPath: /mcomp }}]
  volumes: [{{ name: mcomp, secret: {{ secretName: mcomp-user-app, defaultMode: 0440 }} }}]
"""


class Application:
    """Connects as the user `app`, whose Secret must be in the namespace."""

    def __init__(self, namespace: Namespace) -> None:
        self.namespace = namespace
        namespace.kubectl("apply", "--filename=-", stdin=POD)
        namespace.wait("pod/app", "condition=Ready")

    def shell(self, script: str) -> str:
        return self.namespace.kubectl("exec", "pod/app", "--", "sh", "-c", script)

    def python(self, program: str) -> str:
        return self.namespace.kubectl("exec", "pod/app", "--", "python3", "-c", program)
