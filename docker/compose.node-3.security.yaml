# SPDX-License-Identifier: Apache-2.0
# After compose.node-3.yaml, in a grid with TLS: the certificate of node 3.

x-ca: &ca { source: ca.crt, target: /etc/mcomp/tls/ca.crt }

services:
  mcompd-3: &node
    environment: { MCOMP_CERT: /etc/mcomp/tls/node-3.crt, MCOMP_KEY: /etc/mcomp/tls/node-3.key } # for health checks
    volumes: ["${MCOMP_CONFIG_FILE:-./mcomp.cfg}:/etc/mcomp/mcomp.cfg:ro,z"] # only the file, because this directory holds all keys
    secrets: [*ca, { source: node-3.crt, target: /etc/mcomp/tls/node-3.crt }, { source: node-3.key, target: /etc/mcomp/tls/node-3.key }]
  snapd-3: *node

secrets:
  node-3.crt: { file: "${MCOMP_TLS_FOLDER:-./tls}/node-3.crt" }
  node-3.key: { file: "${MCOMP_TLS_FOLDER:-./tls}/node-3.key" }
