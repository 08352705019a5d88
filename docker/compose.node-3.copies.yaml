# SPDX-License-Identifier: Apache-2.0
# After compose.node-3.yaml, in a grid with two copies: the second processes of node 3. Their volumes stand for another machine.

x-memory: &memory
  driver_opts:
    type: tmpfs
    device: tmpfs
    o: "size=${MCOMP_MEMORY:-128m},mode=1777,nosuid,nodev,noexec"

x-locked: &locked
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  mcompd-3: &home
    environment: { MCOMP_CONFIG: /etc/mcomp/copies.cfg }
    volumes: ["${MCOMP_CONFIG_FILE:-.}:/etc/mcomp/copies.cfg:ro,z"]
  snapd-3: *home

  second-memory-3:
    <<: *locked
    image: ${MCOMP_BASE:-debian:bookworm-slim}
    command: ["sleep", "infinity"]
    network_mode: none
    volumes: [{ type: volume, source: second-memory-3, target: /dev/shm, volume: { nocopy: true } }]

  second-3: &second
    <<: *locked
    image: ${MCOMP_IMAGE:-mcomp}
    dns_opt: ["timeout:1", "attempts:1"]
    command: ["mcompd", "--node", "3", "--second", "--listen", "0.0.0.0:7100"]
    environment: { MCOMP_NODE: "3", MCOMP_CONFIG: /etc/mcomp/copies.cfg }
    ports: ["127.0.0.1:${MCOMP_SECOND_PORT_3:-7113}:7100"]
    volumes:
      - ${MCOMP_CONFIG_FILE:-.}:/etc/mcomp/copies.cfg:ro,z
      - { type: volume, source: second-memory-3, target: /dev/shm, volume: { nocopy: true } }
      - second-state-3:/var/lib/mcomp
      - second-snapshots-3:/var/lib/mcomp/snapshots

  second-snapd-3:
    <<: *second
    command: ["mcomp-snapd", "--node", "3", "--second", "--listen", "0.0.0.0:7200"]
    ports: []
    healthcheck: { disable: true }

volumes:
  second-memory-3: *memory
  second-snapshots-3:
  second-state-3:
