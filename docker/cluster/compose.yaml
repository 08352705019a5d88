# SPDX-License-Identifier: Apache-2.0
# Three nodes with journals, and the web page. In this directory:
#
#     docker compose up --detach
#     docker compose logs web
#
# See docs/run/containers.md. The mount option z labels the files for SELinux.

x-common: &common
  image: ${MCOMP_IMAGE:-mcomp}
  restart: unless-stopped
  dns_opt: ["timeout:1", "attempts:1"] # the name of a stopped service goes to the host's resolver, which may hang
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

# No node depends on another, so that all start and stop together.
x-node: &node
  <<: *common
  command: [mcomp, run, --listen, 0.0.0.0]
  shm_size: ${MCOMP_MEMORY:-256m}
  stop_grace_period: 330s
  healthcheck:
    test: [CMD, mcomp, run, --check, ready, --timeout, 4s]
    interval: 5s
    timeout: 10s
    start_period: 5m

services:
  node-0:
    <<: *node
    build: { context: ../.., dockerfile: docker/Dockerfile }
    environment: { MCOMP_RUNNER: compose, MCOMP_HOST: node-0 }
    networks: { default: { aliases: [mcomp, mcompd-0, snapd-0] } }
    ports: ["127.0.0.1:7100:8100", "127.0.0.1:7200:8200"]
    volumes: ["./config:/etc/mcomp:ro,z", "state-0:/var/lib/mcomp", "snapshots-0:/var/lib/mcomp/snapshots", "tmp-0:/var/tmp"]
  node-1:
    <<: *node
    environment: { MCOMP_RUNNER: compose, MCOMP_HOST: node-1 }
    networks: { default: { aliases: [mcomp, mcompd-1, snapd-1] } }
    ports: ["127.0.0.1:7101:8100", "127.0.0.1:7201:8200"]
    volumes: ["./config:/etc/mcomp:ro,z", "state-1:/var/lib/mcomp", "snapshots-1:/var/lib/mcomp/snapshots", "tmp-1:/var/tmp"]
  node-2:
    <<: *node
    environment: { MCOMP_RUNNER: compose, MCOMP_HOST: node-2 }
    networks: { default: { aliases: [mcomp, mcompd-2, snapd-2] } }
    ports: ["127.0.0.1:7102:8100", "127.0.0.1:7202:8200"]
    volumes: ["./config:/etc/mcomp:ro,z", "state-2:/var/lib/mcomp", "snapshots-2:/var/lib/mcomp/snapshots", "tmp-2:/var/tmp"]
  node-3:
    <<: *node
    profiles: [more]
    environment: { MCOMP_RUNNER: compose, MCOMP_HOST: node-3 }
    networks: { default: { aliases: [mcompd-3, snapd-3] } }
    ports: ["127.0.0.1:7103:8100", "127.0.0.1:7203:8200"]
    volumes: ["./config:/etc/mcomp:ro,z", "state-3:/var/lib/mcomp", "snapshots-3:/var/lib/mcomp/snapshots", "tmp-3:/var/tmp"]
  node-4:
    <<: *node
    profiles: [more]
    environment: { MCOMP_RUNNER: compose, MCOMP_HOST: node-4 }
    networks: { default: { aliases: [mcompd-4, snapd-4] } }
    ports: ["127.0.0.1:7104:8100", "127.0.0.1:7204:8200"]
    volumes: ["./config:/etc/mcomp:ro,z", "state-4:/var/lib/mcomp", "snapshots-4:/var/lib/mcomp/snapshots", "tmp-4:/var/tmp"]

  web:
    <<: *common
    command: [mcomp, web, --listen, "0.0.0.0:7180", --plain-http, --url, "http://127.0.0.1:7180"]
    environment: { TMPDIR: /var/tmp }
    ports: ["127.0.0.1:7180:7180"]
    volumes: ["./config:/etc/mcomp:ro,z", "tmp-web:/var/tmp"]
    healthcheck: { disable: true }

volumes:
  state-0:
  snapshots-0:
  tmp-0:
  state-1:
  snapshots-1:
  tmp-1:
  state-2:
  snapshots-2:
  tmp-2:
  state-3:
  snapshots-3:
  tmp-3:
  state-4:
  snapshots-4:
  tmp-4:
  tmp-web:
