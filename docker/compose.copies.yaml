# SPDX-License-Identifier: Apache-2.0
# Besides compose.yaml: two copies of each byte, each with a journal. This is the setup for production: docs/run/durability.md
#
#     docker compose --file docker/compose.yaml --file docker/compose.copies.yaml up --detach
#
# Each node has a second server and a snapshot process beside it. They share memory and folders with the home processes of the next node, as on three machines:
# the second server of node 0 is where node 1 is at home.

x-config: &config
  environment: { MCOMP_CONFIG: /etc/mcomp/copies.cfg }
  volumes: ["${MCOMP_CONFIG_FILE:-.}:/etc/mcomp/copies.cfg:ro,z"]

x-second: &second
  image: ${MCOMP_IMAGE:-mcomp}
  dns_opt: ["timeout:1", "attempts:1"]
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped

x-server: &server
  <<: *second
  healthcheck: # that somebody serves the node
    test: ["CMD", "mcomp", "status", "--node", "self", "--timeout", "4s"]
    interval: 5s
    timeout: 5s
    retries: 3
    start_period: 5m

x-snapd: &snapd
  <<: *second
  environment: { MCOMP_CONFIG: /etc/mcomp/copies.cfg }
  healthcheck: { disable: true }

# For two segments and the pages that are preserved for their snapshots.
x-memory: &memory
  driver_opts:
    type: tmpfs
    device: tmpfs
    o: "size=${MCOMP_MEMORY:-256m},mode=1777,nosuid,nodev,noexec"

services:
  mcompd-0: *config
  mcompd-1: *config
  mcompd-2: *config
  snapd-0: *config
  snapd-1: *config
  snapd-2: *config
  cli: *config

  second-0:
    <<: *server
    command: ["mcompd", "--node", "0", "--second", "--listen", "0.0.0.0:7100"]
    environment: { MCOMP_NODE: "0", MCOMP_CONFIG: /etc/mcomp/copies.cfg }
    ports: ["127.0.0.1:${MCOMP_SECOND_PORT_0:-7110}:7100"]
    volumes:
      - ${MCOMP_CONFIG_FILE:-.}:/etc/mcomp/copies.cfg:ro,z
      - { type: volume, source: memory-1, target: /dev/shm, volume: { nocopy: true } }
      - state-1:/var/lib/mcomp
      - snapshots-1:/var/lib/mcomp/snapshots
  second-snapd-0:
    <<: *snapd
    command: ["mcomp-snapd", "--node", "0", "--second", "--listen", "0.0.0.0:7200"]
    volumes:
      - ${MCOMP_CONFIG_FILE:-.}:/etc/mcomp/copies.cfg:ro,z
      - { type: volume, source: memory-1, target: /dev/shm, volume: { nocopy: true } }
      - state-1:/var/lib/mcomp # the journal
      - snapshots-1:/var/lib/mcomp/snapshots

  second-1:
    <<: *server
    command: ["mcompd", "--node", "1", "--second", "--listen", "0.0.0.0:7100"]
    environment: { MCOMP_NODE: "1", MCOMP_CONFIG: /etc/mcomp/copies.cfg }
    ports: ["127.0.0.1:${MCOMP_SECOND_PORT_1:-7111}:7100"]
    volumes:
      - ${MCOMP_CONFIG_FILE:-.}:/etc/mcomp/copies.cfg:ro,z
      - { type: volume, source: memory-2, target: /dev/shm, volume: { nocopy: true } }
      - state-2:/var/lib/mcomp
      - snapshots-2:/var/lib/mcomp/snapshots
  second-snapd-1:
    <<: *snapd
    command: ["mcomp-snapd", "--node", "1", "--second", "--listen", "0.0.0.0:7200"]
    volumes:
      - ${MCOMP_CONFIG_FILE:-.}:/etc/mcomp/copies.cfg:ro,z
      - { type: volume, source: memory-2, target: /dev/shm, volume: { nocopy: true } }
      - state-2:/var/lib/mcomp # the journal
      - snapshots-2:/var/lib/mcomp/snapshots

  second-2:
    <<: *server
    command: ["mcompd", "--node", "2", "--second", "--listen", "0.0.0.0:7100"]
    environment: { MCOMP_NODE: "2", MCOMP_CONFIG: /etc/mcomp/copies.cfg }
    ports: ["127.0.0.1:${MCOMP_SECOND_PORT_2:-7112}:7100"]
    volumes:
      - ${MCOMP_CONFIG_FILE:-.}:/etc/mcomp/copies.cfg:ro,z
      - { type: volume, source: memory-0, target: /dev/shm, volume: { nocopy: true } }
      - state-0:/var/lib/mcomp
      - snapshots-0:/var/lib/mcomp/snapshots
  second-snapd-2:
    <<: *snapd
    command: ["mcomp-snapd", "--node", "2", "--second", "--listen", "0.0.0.0:7200"]
    volumes:
      - ${MCOMP_CONFIG_FILE:-.}:/etc/mcomp/copies.cfg:ro,z
      - { type: volume, source: memory-0, target: /dev/shm, volume: { nocopy: true } }
      - state-0:/var/lib/mcomp # the journal
      - snapshots-0:/var/lib/mcomp/snapshots

volumes:
  memory-0: *memory
  memory-1: *memory
  memory-2: *memory
