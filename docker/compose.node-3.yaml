# SPDX-License-Identifier: Apache-2.0
# Adds node 3 to the grid of compose.yaml. For a further node, replace the number:
#
#     sed s/3/4/g docker/compose.node-3.yaml >docker/compose.node-4.yaml
#
# See docs/reference/older-versions.md, "Upgrades".
services:
  memory-3:
    image: ${MCOMP_BASE:-debian:bookworm-slim}
    command: ["sleep", "infinity"]
    restart: unless-stopped
    network_mode: none
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    volumes: [{ type: volume, source: memory-3, target: /dev/shm, volume: { nocopy: true } }]

  mcompd-3: &node
    image: ${MCOMP_IMAGE:-mcomp}
    dns_opt: ["timeout:1", "attempts:1"]
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    restart: unless-stopped
    environment: { MCOMP_NODE: "3" }
    ports: ["127.0.0.1:${MCOMP_PORT_3:-7103}:7100"]
    volumes:
      - ${MCOMP_CONFIG_FILE:-.}:/etc/mcomp/mcomp.cfg:ro,z
      - { type: volume, source: memory-3, target: /dev/shm, volume: { nocopy: true } }
      - state-3:/var/lib/mcomp
      - snapshots-3:/var/lib/mcomp/snapshots

  snapd-3:
    <<: *node
    command: ["mcomp-snapd", "--listen", "0.0.0.0:7200"]
    ports: []
    healthcheck:
      test: ["CMD", "mcomp", "snapshot", "status", "--node", "self", "--timeout", "4s"]
      interval: 5s
      timeout: 5s
      start_period: 5m

  cli:
    volumes: [{ type: volume, source: snapshots-3, target: /snapshots/3, read_only: true, volume: { nocopy: true } }]

volumes:
  memory-3:
    driver: local
    driver_opts:
      type: tmpfs
      device: tmpfs
      o: "size=${MCOMP_MEMORY:-128m},mode=1777,nosuid,nodev,noexec"
  snapshots-3:
  state-3:
