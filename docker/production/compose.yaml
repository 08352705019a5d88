# SPDX-License-Identifier: Apache-2.0
# Three nodes with two copies, journals and TLS, and the web page. In this directory:
#
#     docker compose run --rm init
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
  shm_size: ${MCOMP_MEMORY:-512m}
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
    environment: { MCOMP_RUNNER: compose, MCOMP_HOST: node-0, MCOMP_CERT: /etc/mcomp/tls/node-0.crt, MCOMP_KEY: /etc/mcomp/tls/node-0.key }
    networks: { default: { aliases: [mcomp, mcompd-0, snapd-0] } }
    ports: ["127.0.0.1:7100:8100", "127.0.0.1:7200:8200", "127.0.0.1:7112:8110", "127.0.0.1:7212:8210"]
    volumes: ["./machines/node-0:/etc/mcomp:ro,z", "state-0:/var/lib/mcomp", "snapshots-0:/var/lib/mcomp/snapshots", "tmp-0:/var/tmp"]
  node-1:
    <<: *node
    environment: { MCOMP_RUNNER: compose, MCOMP_HOST: node-1, MCOMP_CERT: /etc/mcomp/tls/node-1.crt, MCOMP_KEY: /etc/mcomp/tls/node-1.key }
    networks: { default: { aliases: [mcomp, mcompd-1, snapd-1] } }
    ports: ["127.0.0.1:7101:8100", "127.0.0.1:7201:8200", "127.0.0.1:7110:8110", "127.0.0.1:7210:8210"]
    volumes: ["./machines/node-1:/etc/mcomp:ro,z", "state-1:/var/lib/mcomp", "snapshots-1:/var/lib/mcomp/snapshots", "tmp-1:/var/tmp"]
  node-2:
    <<: *node
    environment: { MCOMP_RUNNER: compose, MCOMP_HOST: node-2, MCOMP_CERT: /etc/mcomp/tls/node-2.crt, MCOMP_KEY: /etc/mcomp/tls/node-2.key }
    networks: { default: { aliases: [mcomp, mcompd-2, snapd-2] } }
    ports: ["127.0.0.1:7102:8100", "127.0.0.1:7202:8200", "127.0.0.1:7111:8110", "127.0.0.1:7211:8210"]
    volumes: ["./machines/node-2:/etc/mcomp:ro,z", "state-2:/var/lib/mcomp", "snapshots-2:/var/lib/mcomp/snapshots", "tmp-2:/var/tmp"]
  node-3:
    <<: *node
    profiles: [more]
    environment: { MCOMP_RUNNER: compose, MCOMP_HOST: node-3, MCOMP_CERT: /etc/mcomp/tls/node-3.crt, MCOMP_KEY: /etc/mcomp/tls/node-3.key }
    networks: { default: { aliases: [mcompd-3, snapd-3] } }
    ports: ["127.0.0.1:7103:8100", "127.0.0.1:7203:8200", "127.0.0.1:7114:8110", "127.0.0.1:7214:8210"]
    volumes: ["./machines/node-3:/etc/mcomp:ro,z", "state-3:/var/lib/mcomp", "snapshots-3:/var/lib/mcomp/snapshots", "tmp-3:/var/tmp"]
  node-4:
    <<: *node
    profiles: [more]
    environment: { MCOMP_RUNNER: compose, MCOMP_HOST: node-4, MCOMP_CERT: /etc/mcomp/tls/node-4.crt, MCOMP_KEY: /etc/mcomp/tls/node-4.key }
    networks: { default: { aliases: [mcompd-4, snapd-4] } }
    ports: ["127.0.0.1:7104:8100", "127.0.0.1:7204:8200", "127.0.0.1:7113:8110", "127.0.0.1:7213:8210"]
    volumes: ["./machines/node-4:/etc/mcomp:ro,z", "state-4:/var/lib/mcomp", "snapshots-4:/var/lib/mcomp/snapshots", "tmp-4:/var/tmp"]

  web:
    <<: *common
    command: [mcomp, web, --listen, "0.0.0.0:7180", --plain-http, --url, "http://127.0.0.1:7180"]
    environment: { TMPDIR: /var/tmp, MCOMP_CERT: /etc/mcomp/tls/user.crt, MCOMP_KEY: /etc/mcomp/tls/user.key }
    ports: ["127.0.0.1:7180:7180"]
    volumes: ["./machines/web:/etc/mcomp:ro,z", "tmp-web:/var/tmp"]
    healthcheck: { disable: true }

  # Issues missing certificates, and gives each container its own files. Only this one sees the CA's key.
  # Applications read their directory in `users` as members of group 7100.
  init:
    image: ${MCOMP_IMAGE:-mcomp}
    build: { context: ../.., dockerfile: docker/Dockerfile }
    profiles: [init]
    user: "0"
    network_mode: none
    working_dir: /grid
    volumes: [".:/grid:z"]
    healthcheck: { disable: true }
    command:
      - sh
      - -ec
      - |
        applied=machines/web/mcomp.cfg
        if [ -f $$applied ] && [ -z "$${UNDO:-}" ] && ! mcomp config check --replaces $$applied mcomp.cfg >/dev/null; then
          echo "Nothing was changed. If you mean to undo a revocation, use: docker compose run --rm -e UNDO=1 init" >&2
          exit 1
        fi
        mcomp init --production .
        install -D --compare --backup=numbered -m 644 mcomp.cfg $$applied
        [ ! -d users/web ] || cp -rT users/web machines/web/tls
        chown -R --reference=. tls users 2>/dev/null || true
        [ ! -d users ] || find users -mindepth 1 -exec chgrp 7100 {} + -exec chmod g+rX {} +
        find machines -name '*.key' -exec chown 7100 {} + -o -exec chown --reference=. {} +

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
