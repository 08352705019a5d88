# SPDX-License-Identifier: Apache-2.0
# TLS for the grid of compose.yaml, with the certificates as secrets: each node gets its own, and cli that of the administrator $MCOMP_ADMIN.
# docs/reference/older-versions.md#tls has the commands that make them.

x-ca: &ca { source: ca.crt, target: /etc/mcomp/tls/ca.crt }

# This directory now holds all keys, so containers get only the file.
x-config: &config ["${MCOMP_CONFIG_FILE:-./mcomp.cfg}:/etc/mcomp/mcomp.cfg:ro,z"]

services:
  mcompd-0: &node-0
    environment: { MCOMP_CERT: /etc/mcomp/tls/node-0.crt, MCOMP_KEY: /etc/mcomp/tls/node-0.key } # for health checks
    volumes: *config
    secrets: [*ca, { source: node-0.crt, target: /etc/mcomp/tls/node-0.crt }, { source: node-0.key, target: /etc/mcomp/tls/node-0.key }]
  mcompd-1: &node-1
    environment: { MCOMP_CERT: /etc/mcomp/tls/node-1.crt, MCOMP_KEY: /etc/mcomp/tls/node-1.key }
    volumes: *config
    secrets: [*ca, { source: node-1.crt, target: /etc/mcomp/tls/node-1.crt }, { source: node-1.key, target: /etc/mcomp/tls/node-1.key }]
  mcompd-2: &node-2
    environment: { MCOMP_CERT: /etc/mcomp/tls/node-2.crt, MCOMP_KEY: /etc/mcomp/tls/node-2.key }
    volumes: *config
    secrets: [*ca, { source: node-2.crt, target: /etc/mcomp/tls/node-2.crt }, { source: node-2.key, target: /etc/mcomp/tls/node-2.key }]
  snapd-0: *node-0
  snapd-1: *node-1
  snapd-2: *node-2
  cli:
    environment: { MCOMP_CERT: /etc/mcomp/tls/own.crt, MCOMP_KEY: /etc/mcomp/tls/own.key }
    volumes: *config
    secrets: [*ca, { source: own.crt, target: /etc/mcomp/tls/own.crt }, { source: own.key, target: /etc/mcomp/tls/own.key }]

secrets:
  ca.crt: { file: "${MCOMP_TLS_FOLDER:-./tls}/ca.crt" }
  node-0.crt: { file: "${MCOMP_TLS_FOLDER:-./tls}/node-0.crt" }
  node-0.key: { file: "${MCOMP_TLS_FOLDER:-./tls}/node-0.key" }
  node-1.crt: { file: "${MCOMP_TLS_FOLDER:-./tls}/node-1.crt" }
  node-1.key: { file: "${MCOMP_TLS_FOLDER:-./tls}/node-1.key" }
  node-2.crt: { file: "${MCOMP_TLS_FOLDER:-./tls}/node-2.crt" }
  node-2.key: { file: "${MCOMP_TLS_FOLDER:-./tls}/node-2.key" }
  own.crt: { file: "${MCOMP_TLS_FOLDER:-./tls}/admin-${MCOMP_ADMIN:-root}.crt" }
  own.key: { file: "${MCOMP_TLS_FOLDER:-./tls}/admin-${MCOMP_ADMIN:-root}.key" }
