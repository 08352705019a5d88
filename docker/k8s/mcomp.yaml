# SPDX-License-Identifier: Apache-2.0
# A grid of three nodes on Kubernetes, 1.28 or later:
#
#     kubectl create namespace grid && kubectl --namespace grid apply --filename docker/k8s/mcomp.yaml
#
# A node is a pod: a memory server and a snapshot process that share the pod's memory. The bytes stay when a container ends, however it ends, and are
# gone with the pod. So pods are replaced when somebody deletes them, and at no other time. docs/reference/older-versions.md tells how to upgrade,
# and what to change here.
apiVersion: v1
kind: ConfigMap
metadata:
  name: mcomp
  labels: { app.kubernetes.io/name: mcomp }
data:
  mcomp.cfg: |
    grid         = "kubernetes"
    segment_size = "64MiB"
    nodes        = 3
    trusted_network = true # without TLS, all pods that the NetworkPolicy admits have full access

    node 0 { address = "mcomp-0.mcomp:7100"  snapshot_address = "mcomp-0.mcomp:7200" }
    node 1 { address = "mcomp-1.mcomp:7100"  snapshot_address = "mcomp-1.mcomp:7200" }
    node 2 { address = "mcomp-2.mcomp:7100"  snapshot_address = "mcomp-2.mcomp:7200" }
    # added_node 3 { address = "mcomp-3.mcomp:7100"  snapshot_address = "mcomp-3.mcomp:7200" }    # with replicas: 4

    server   { metrics_port = 7300 } # also what the liveness probe asks
    snapshot { interval = "10min"  directory = "/var/lib/mcomp/snapshots"  keep = 5  compression = "zstd" }
---
# Gives each pod its name. Nodes are found before they are ready: health checks and the other nodes look for them.
apiVersion: v1
kind: Service
metadata:
  name: mcomp
  labels: { app.kubernetes.io/name: mcomp }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: mcomp }
  ports:
    - { name: memory, port: 7100 }
    - { name: snapshot, port: 7200 }
---
# When a machine runs short of memory, its kubelet evicts pods whatever their disruption budget says: first those that use more than they requested, then
# those of low priority. A class belongs to the whole cluster; if you may not make one, take one that there is.
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: mcomp
  labels: { app.kubernetes.io/name: mcomp }
value: 1000000
description: Pods that have the only copy of their bytes in memory.
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: mcomp
  labels: { app.kubernetes.io/name: mcomp }
spec:
  serviceName: mcomp
  replicas: 3
  podManagementPolicy: Parallel
  updateStrategy: { type: OnDelete }
  selector:
    matchLabels: { app.kubernetes.io/name: mcomp }
  template:
    metadata:
      labels: { app.kubernetes.io/name: mcomp }
      annotations: { cluster-autoscaler.kubernetes.io/safe-to-evict: "false", karpenter.sh/do-not-disrupt: "true" }
    spec:
      priorityClassName: mcomp
      # A machine that cannot be reached for a while comes back with its bytes. Without these its pods would be deleted after 300 seconds.
      tolerations:
        - { key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute }
        - { key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute }
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 7100
        runAsGroup: 7100
        fsGroup: 7100
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app.kubernetes.io/name: mcomp }
      containers:
        - name: mcompd
          image: mcomp:0.9.0
          command: ["mcompd", "--listen", "0.0.0.0:7100"]
          env: &node
            - name: MCOMP_NODE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
            # What the probes show on a grid with a section security.
            - { name: MCOMP_CERT, value: /etc/mcomp/tls/node-$(MCOMP_NODE).crt }
            - { name: MCOMP_KEY, value: /etc/mcomp/tls/node-$(MCOMP_NODE).key }
          ports: [{ name: memory, containerPort: 7100 }, { name: metrics, containerPort: 7300 }]
          # What lies in /dev/shm counts here, since the server is the first to touch it: sizeLimit of the volume, max_buffers (256 MiB), 72 MiB with a
          # journal, and some ten MiB. Requested in full, so that the pod never uses more than it has requested.
          resources:
            requests: { cpu: 500m, memory: 512Mi }
            limits: { memory: 512Mi }
          securityContext: &locked
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          readinessProbe:
            exec: { command: ["mcomp", "status", "--node", "self", "--timeout", "4s"] }
            periodSeconds: 5
            timeoutSeconds: 5
          # The port opens when the segment is made, which takes its time for a large one.
          startupProbe:
            tcpSocket: { port: memory }
            periodSeconds: 1
            failureThreshold: 1800
          # Finds a server that stands still, and none that is slow or full: one that is killed keeps its bytes and loses its connections. Needs no names.
          livenessProbe:
            httpGet: { path: /alive, port: metrics }
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
            terminationGracePeriodSeconds: 10
          volumeMounts:
            - { name: memory, mountPath: /dev/shm }
            - { name: config, mountPath: /etc/mcomp, readOnly: true }
            # Outlive the pod: that the node had bytes, and what the grid comes back with.
            - { name: snapshots, mountPath: /var/lib/mcomp, subPath: state }
            - { name: snapshots, mountPath: /var/lib/mcomp/snapshots }
            - { name: fetched, mountPath: /var/tmp }
        - name: snapd
          image: mcomp:0.9.0
          command: ["mcomp-snapd", "--listen", "0.0.0.0:7200"]
          env: *node
          ports: [{ name: snapshot, containerPort: 7200 }]
          resources:
            requests: { cpu: 100m, memory: 256Mi }
            limits: { memory: 256Mi }
          securityContext: *locked
          readinessProbe:
            exec: { command: ["mcomp", "snapshot", "status", "--node", "self", "--timeout", "4s"] }
            periodSeconds: 10
            timeoutSeconds: 5
          volumeMounts:
            - { name: memory, mountPath: /dev/shm }
            - { name: config, mountPath: /etc/mcomp, readOnly: true }
            # With the journal, from which this process reads the past.
            - { name: snapshots, mountPath: /var/lib/mcomp, subPath: state }
            - { name: snapshots, mountPath: /var/lib/mcomp/snapshots }
            - { name: fetched, mountPath: /var/tmp }
      volumes:
        # Must hold the segment and the pages that are preserved for a snapshot: docs/run/install.md, "Memory".
        - { name: memory, emptyDir: { medium: Memory, sizeLimit: 128Mi } }
        # Files that `mcomp snapshot restore newest` and its like get from other nodes.
        - { name: fetched, emptyDir: {} }
        # With the certificates, if there are any: docs/reference/older-versions.md, "TLS".
        - name: config
          projected:
            defaultMode: 0440
            sources:
              - configMap: { name: mcomp }
              - secret:
                  name: mcomp-tls
                  optional: true
                  items:
                    - { key: ca.crt, path: tls/ca.crt }
                    - { key: node-0.crt, path: tls/node-0.crt }
                    - { key: node-0.key, path: tls/node-0.key }
                    - { key: node-1.crt, path: tls/node-1.crt }
                    - { key: node-1.key, path: tls/node-1.key }
                    - { key: node-2.crt, path: tls/node-2.crt }
                    - { key: node-2.key, path: tls/node-2.key }
  volumeClaimTemplates:
    - metadata:
        name: snapshots
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 2Gi } }
---
# There is one copy of each byte, so no pod may be evicted. This holds up `kubectl drain`, upgrades of machines and autoscalers until somebody deletes the
# pod by hand: docs/reference/older-versions.md, "What keeps a pod". Where the bytes may be lost, as those of a cache, write 1.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: mcomp
  labels: { app.kubernetes.io/name: mcomp }
spec:
  maxUnavailable: 0
  selector:
    matchLabels: { app.kubernetes.io/name: mcomp }
---
# Without a section security, who reaches the ports may read and write all. The nodes themselves, and pods with the label mcomp-client: "true".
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
      ports: [{ protocol: TCP, port: 7100 }, { protocol: TCP, port: 7200 }]
