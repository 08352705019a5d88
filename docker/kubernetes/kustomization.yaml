# SPDX-License-Identifier: Apache-2.0
# Three nodes with two copies, journals and TLS, on at least three machines. In this directory:
#
#     mcomp init --production .
#     kubectl create namespace grid && kubectl apply --kustomize .
#
# See docs/reference/manifests.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: grid # also part of the addresses in mcomp.cfg
resources: [mcomp.yaml]
generatorOptions: { disableNameSuffixHash: true } # running pods load new certificates, users and nodes
configMapGenerator:
  - name: mcomp
    files: [mcomp.cfg]
secretGenerator:
  - name: mcomp-tls
    files: [tls/ca.crt, tls/node-0.crt, tls/node-0.key, tls/node-1.crt, tls/node-1.key, tls/node-2.crt, tls/node-2.key]
