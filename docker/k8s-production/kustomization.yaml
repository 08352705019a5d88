# SPDX-License-Identifier: Apache-2.0
# Frozen layout, for existing grids. docker/README.md says what to use for a new one.
# The grid for production: the two copies of ../k8s, each with a journal. No acknowledged write is lost, even if all machines lose power and one never returns.
#
#     kubectl create namespace grid && kubectl --namespace grid apply --kustomize docker/k8s-production
#
# See docs/reference/older-versions.md, "A container for each process".
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../k8s]
patches:
  - path: config.yaml
  # Each pod has two journals of 5 x segment_size + 512 MiB, and temporary files of 2 x segment_size. The first three keep snapshots.
  - target: { kind: StatefulSet, name: mcomp }
    patch: |
      - { op: replace, path: /spec/volumeClaimTemplates/0/spec/resources/requests/storage, value: 4Gi }
