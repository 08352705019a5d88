# SPDX-License-Identifier: Apache-2.0
# Runs ../kubernetes on a cluster of one machine, whose loss the grid does not survive. In this directory:
#
#     mcomp init --production ../kubernetes
#     kubectl create namespace grid && kubectl apply --kustomize .
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../kubernetes]
patches:
  - target: { kind: StatefulSet }
    patch: |
      - { op: remove, path: /spec/template/spec/affinity }
      - { op: replace, path: /spec/template/spec/containers/0/resources/requests, value: { cpu: 100m, memory: 512Mi } }
