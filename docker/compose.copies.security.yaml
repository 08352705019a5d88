# SPDX-License-Identifier: Apache-2.0
# The certificates of compose.security.yaml for the second processes of compose.copies.yaml. Besides these two:
#
#     export COMPOSE_FILE=docker/compose.yaml:docker/compose.copies.yaml:docker/compose.security.yaml:docker/compose.copies.security.yaml

x-ca: &ca { source: ca.crt, target: /etc/mcomp/tls/ca.crt }

# This directory now holds all keys, so containers get only the file.
x-config: &config ["${MCOMP_CONFIG_FILE:-./copies.cfg}:/etc/mcomp/copies.cfg:ro,z"]

services:
  second-0: &node-0
    environment: { MCOMP_CERT: /etc/mcomp/tls/node-0.crt, MCOMP_KEY: /etc/mcomp/tls/node-0.key } # for health checks
    volumes: *config
    secrets: [*ca, { source: node-0.crt, target: /etc/mcomp/tls/node-0.crt }, { source: node-0.key, target: /etc/mcomp/tls/node-0.key }]
  second-1: &node-1
    environment: { MCOMP_CERT: /etc/mcomp/tls/node-1.crt, MCOMP_KEY: /etc/mcomp/tls/node-1.key }
    volumes: *config
    secrets: [*ca, { source: node-1.crt, target: /etc/mcomp/tls/node-1.crt }, { source: node-1.key, target: /etc/mcomp/tls/node-1.key }]
  second-2: &node-2
    environment: { MCOMP_CERT: /etc/mcomp/tls/node-2.crt, MCOMP_KEY: /etc/mcomp/tls/node-2.key }
    volumes: *config
    secrets: [*ca, { source: node-2.crt, target: /etc/mcomp/tls/node-2.crt }, { source: node-2.key, target: /etc/mcomp/tls/node-2.key }]
  second-snapd-0: *node-0
  second-snapd-1: *node-1
  second-snapd-2: *node-2
  mcompd-0: { volumes: *config }
  mcompd-1: { volumes: *config }
  mcompd-2: { volumes: *config }
  snapd-0: { volumes: *config }
  snapd-1: { volumes: *config }
  snapd-2: { volumes: *config }
  cli: { volumes: *config }
