# SPDX-License-Identifier: Apache-2.0
# Frozen layout, for existing grids. docker/README.md says what to use for a new one.
# A grid of three nodes. From the top of the tree:
#
#     docker compose --file docker/compose.yaml up --detach
#     docker compose --file docker/compose.yaml run --rm cli mcomp status
#
# Each node is a memory server and a snapshot process that share the node's memory, a tmpfs volume mounted at /dev/shm in both. Such a volume is emptied
# when the last container that has it stops; so a third one, memory-N, does nothing but have it. Servers and snapshot processes can be killed,
# restarted, and replaced by those of another image, in any order or at once: the bytes stay.
#
# When all containers were stopped, as by `down`, the memory is gone. state-N tells the server so, and snapshots-N has what the grid comes back with, by itself.
#
# This directory is mounted in place of its mcomp.cfg, and the programs read the file from it. So running servers see an added node, with any editor.
# docs/reference/older-versions.md tells the rest. Valid for docker-compose 1.28 and later and for compose v2.

x-common: &common
  image: ${MCOMP_IMAGE:-mcomp}
  dns_opt: ["timeout:1", "attempts:1"] # the name of a service that is down goes to the name server of the machine, which may not answer
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-server: &server
  <<: *common
  restart: unless-stopped
  healthcheck: &health
    test: ["CMD", "mcomp", "status", "--node", "self", "--timeout", "4s"]
    interval: 5s
    timeout: 5s
    retries: 3
    start_period: 5m # large segments take their time to be made

x-snapd: &snapd
  <<: *common
  restart: unless-stopped
  command: ["mcomp-snapd", "--listen", "0.0.0.0:7200"]
  healthcheck:
    <<: *health
    test: ["CMD", "mcomp", "snapshot", "status", "--node", "self", "--timeout", "4s"]

# It is PID 1 in its container, where SIGTERM does nothing; the ten seconds until it is killed let `docker compose restart` bring the others back
# before. The image is not that of the others: it stays when they are replaced.
x-holder: &holder
  image: ${MCOMP_BASE:-debian:bookworm-slim}
  command: ["sleep", "infinity"]
  restart: unless-stopped
  stop_grace_period: 10s
  network_mode: none
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

# Must hold the segment and the pages that are preserved for a snapshot: docs/run/install.md, "Memory".
x-memory: &memory
  driver: local
  driver_opts:
    type: tmpfs
    device: tmpfs
    o: "size=${MCOMP_MEMORY:-128m},mode=1777,nosuid,nodev,noexec"

services:
  memory-0:
    <<: *holder
    volumes: [{ type: volume, source: memory-0, target: /dev/shm, volume: { nocopy: true } }]
  memory-1:
    <<: *holder
    volumes: [{ type: volume, source: memory-1, target: /dev/shm, volume: { nocopy: true } }]
  memory-2:
    <<: *holder
    volumes: [{ type: volume, source: memory-2, target: /dev/shm, volume: { nocopy: true } }]

  mcompd-0:
    <<: *server
    build: { context: .., dockerfile: docker/Dockerfile } # once for all
    environment: { MCOMP_NODE: "0" }
    ports: ["127.0.0.1:${MCOMP_PORT_0:-7100}:7100"]
    volumes:
      - ${MCOMP_CONFIG_FILE:-.}:/etc/mcomp/mcomp.cfg:ro,z
      - { type: volume, source: memory-0, target: /dev/shm, volume: { nocopy: true } }
      - state-0:/var/lib/mcomp
      - snapshots-0:/var/lib/mcomp/snapshots
  mcompd-1:
    <<: *server
    environment: { MCOMP_NODE: "1" }
    ports: ["127.0.0.1:${MCOMP_PORT_1:-7101}:7100"]
    volumes:
      - ${MCOMP_CONFIG_FILE:-.}:/etc/mcomp/mcomp.cfg:ro,z
      - { type: volume, source: memory-1, target: /dev/shm, volume: { nocopy: true } }
      - state-1:/var/lib/mcomp
      - snapshots-1:/var/lib/mcomp/snapshots
  mcompd-2:
    <<: *server
    environment: { MCOMP_NODE: "2" }
    ports: ["127.0.0.1:${MCOMP_PORT_2:-7102}:7100"]
    volumes:
      - ${MCOMP_CONFIG_FILE:-.}:/etc/mcomp/mcomp.cfg:ro,z
      - { type: volume, source: memory-2, target: /dev/shm, volume: { nocopy: true } }
      - state-2:/var/lib/mcomp
      - snapshots-2:/var/lib/mcomp/snapshots

  snapd-0:
    <<: *snapd
    environment: { MCOMP_NODE: "0" }
    depends_on: [mcompd-0]
    volumes:
      - ${MCOMP_CONFIG_FILE:-.}:/etc/mcomp/mcomp.cfg:ro,z
      - { type: volume, source: memory-0, target: /dev/shm, volume: { nocopy: true } }
      - state-0:/var/lib/mcomp # the journal
      - snapshots-0:/var/lib/mcomp/snapshots
  snapd-1:
    <<: *snapd
    environment: { MCOMP_NODE: "1" }
    depends_on: [mcompd-1]
    volumes:
      - ${MCOMP_CONFIG_FILE:-.}:/etc/mcomp/mcomp.cfg:ro,z
      - { type: volume, source: memory-1, target: /dev/shm, volume: { nocopy: true } }
      - state-1:/var/lib/mcomp # the journal
      - snapshots-1:/var/lib/mcomp/snapshots
  snapd-2:
    <<: *snapd
    environment: { MCOMP_NODE: "2" }
    depends_on: [mcompd-2]
    volumes:
      - ${MCOMP_CONFIG_FILE:-.}:/etc/mcomp/mcomp.cfg:ro,z
      - { type: volume, source: memory-2, target: /dev/shm, volume: { nocopy: true } }
      - state-2:/var/lib/mcomp # the journal
      - snapshots-2:/var/lib/mcomp/snapshots

  # docker compose run --rm cli mcomp ...; it has all snapshots below /snapshots
  cli:
    <<: *common
    profiles: [cli]
    command: ["mcomp", "status"]
    healthcheck: { disable: true }
    volumes:
      - ${MCOMP_CONFIG_FILE:-.}:/etc/mcomp/mcomp.cfg:ro,z
      - { type: volume, source: snapshots-0, target: /snapshots/0, read_only: true, volume: { nocopy: true } }
      - { type: volume, source: snapshots-1, target: /snapshots/1, read_only: true, volume: { nocopy: true } }
      - { type: volume, source: snapshots-2, target: /snapshots/2, read_only: true, volume: { nocopy: true } }
      - { type: volume, target: /var/tmp } # for files that `mcomp snapshot restore newest` and its like fetch; goes with the container

volumes:
  memory-0: *memory
  memory-1: *memory
  memory-2: *memory
  snapshots-0:
  state-0:
  snapshots-1:
  state-1:
  snapshots-2:
  state-2:
