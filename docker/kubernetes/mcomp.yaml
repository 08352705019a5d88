# SPDX-License-Identifier: Apache-2.0
apiVersion: v1
kind: Service
metadata:
  name: mcomp
  labels: { app.kubernetes.io/name: mcomp }
spec:
  clusterIP: None
  publishNotReadyAddresses: true # while one pod is down, its partners serve but are not ready
  selector: { app.kubernetes.io/name: mcomp }
  ports:
    - { name: memory, port: 7100 }
    - { name: snapshot, port: 7200 }
    - { name: second, port: 7110 }
    - { name: second-snapshot, port: 7210 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: mcomp
  labels: { app.kubernetes.io/name: mcomp }
spec:
  serviceName: mcomp
  replicas: 3
  podManagementPolicy: Parallel # no pod becomes ready without the others
  updateStrategy: { type: RollingUpdate }
  selector:
    matchLabels: { app.kubernetes.io/name: mcomp }
  template:
    metadata:
      labels: { app.kubernetes.io/name: mcomp }
      annotations: { cluster-autoscaler.kubernetes.io/safe-to-evict: "true" }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 330
      securityContext:
        runAsNonRoot: true
        runAsUser: 7100
        runAsGroup: 7100
        fsGroup: 7100
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: # two pods on one machine would be lost together
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/name: mcomp }
      containers:
        - name: mcomp
          image: mcomp:0.10.0
          command: [mcomp, run, --listen, "*"]
          env:
            - name: MCOMP_HOST
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            # The certificate for commands in `kubectl exec`.
            - name: MCOMP_NODE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
            - { name: MCOMP_CERT, value: /etc/mcomp/tls/node-$(MCOMP_NODE).crt }
            - { name: MCOMP_KEY, value: /etc/mcomp/tls/node-$(MCOMP_NODE).key }
          ports:
            - { name: memory, containerPort: 7100 }
            - { name: snapshot, containerPort: 7200 }
            - { name: metrics, containerPort: 7300 }
            - { name: second, containerPort: 7110 }
            - { name: second-snap, containerPort: 7210 }
            - { name: second-metrics, containerPort: 7310 }
          resources: # includes /dev/shm; `mcomp init --production .` prints the sizes
            requests: { cpu: "1", memory: 1536Mi }
            limits: { memory: 1536Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          readinessProbe: # another pod may stop without interrupting the nodes of this one
            exec: { command: [mcomp, run, --check, settled, --timeout, 4s] }
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 1
          livenessProbe: # tests only the supervisor, which itself restarts a server that hangs
            exec: { command: [mcomp, run, --check, alive, --timeout, 8s] }
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
            terminationGracePeriodSeconds: 10
          volumeMounts:
            - { name: memory, mountPath: /dev/shm }
            - { name: config, mountPath: /etc/mcomp/mcomp.cfg, readOnly: true } # a directory that contains the file
            - { name: tls, mountPath: /etc/mcomp/tls, readOnly: true }
            - { name: snapshots, mountPath: /var/lib/mcomp, subPath: state }
            - { name: snapshots, mountPath: /var/lib/mcomp/snapshots }
            - { name: fetched, mountPath: /var/tmp }
      volumes:
        - { name: memory, emptyDir: { medium: Memory, sizeLimit: 512Mi } } # survives restarts of the container
        - { name: config, configMap: { name: mcomp } }
        - { name: tls, secret: { secretName: mcomp-tls, defaultMode: 0440, optional: true } }
        - { name: fetched, emptyDir: {} }
  volumeClaimTemplates:
    - metadata:
        name: snapshots # also holds the journals; only the first three pods keep snapshots
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 4Gi } }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: mcomp
  labels: { app.kubernetes.io/name: mcomp }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: mcomp }
---
# Admits the nodes, labelled pods of this namespace, and all pods of labelled namespaces.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: mcomp
  labels: { app.kubernetes.io/name: mcomp }
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: mcomp }
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: { matchLabels: { app.kubernetes.io/name: mcomp } }
        - podSelector: { matchLabels: { mcomp-client: "true" } }
        - namespaceSelector: { matchLabels: { mcomp-client: "true" } }
      ports:
        - { protocol: TCP, port: 7100 }
        - { protocol: TCP, port: 7200 }
        - { protocol: TCP, port: 7110 }
        - { protocol: TCP, port: 7210 }
