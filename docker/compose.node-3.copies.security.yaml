# SPDX-License-Identifier: Apache-2.0
# After the other files of node 3, in a grid with two copies and TLS: the certificate for its second processes.

x-ca: &ca { source: ca.crt, target: /etc/mcomp/tls/ca.crt }

services:
  second-3: &node
    environment: { MCOMP_CERT: /etc/mcomp/tls/node-3.crt, MCOMP_KEY: /etc/mcomp/tls/node-3.key } # for health checks
    volumes: ["${MCOMP_CONFIG_FILE:-./copies.cfg}:/etc/mcomp/copies.cfg:ro,z"] # only the file, because this directory holds all keys
    secrets: [*ca, { source: node-3.crt, target: /etc/mcomp/tls/node-3.crt }, { source: node-3.key, target: /etc/mcomp/tls/node-3.key }]
  second-snapd-3: *node
  mcompd-3: &home
    volumes: ["${MCOMP_CONFIG_FILE:-./copies.cfg}:/etc/mcomp/copies.cfg:ro,z"]
  snapd-3: *home
