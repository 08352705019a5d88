# SPDX-License-Identifier: Apache-2.0
# Frozen layout, for existing grids. docker/README.md says what to use for a new one.
# The grid of mcomp.yaml with two copies of each byte, on three machines or more:
#
#     kubectl create namespace grid && kubectl --namespace grid apply --kustomize docker/k8s
#
# Each pod has the home processes of one node and the second processes of another. So the bytes survive the loss of any one pod, and pods may be
# evicted one after the other. docs/run/two-copies.md, and docs/reference/older-versions.md, "A container for each process"
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [mcomp.yaml]
patches:
  - path: copies-config.yaml
  - path: copies-pods.yaml
  - target: { kind: Service, name: mcomp }
    patch: |
      - { op: add, path: /spec/ports/-, value: { name: second, port: 7110 } }
      - { op: add, path: /spec/ports/-, value: { name: second-snapshot, port: 7210 } }
  - target: { kind: NetworkPolicy, name: mcomp }
    patch: |
      - { op: add, path: /spec/ingress/0/ports/-, value: { protocol: TCP, port: 7110 } }
      - { op: add, path: /spec/ingress/0/ports/-, value: { protocol: TCP, port: 7210 } }
  # A pod is ready when the nodes that it has a part in have two copies. So nobody evicts the next one before the last one's bytes are there again.
  - target: { kind: PodDisruptionBudget, name: mcomp }
    patch: |
      - { op: replace, path: /spec/maxUnavailable, value: 1 }
