# SPDX-License-Identifier: Apache-2.0
# mcompd, mcomp-snapd and mcomp in one image. From the top of the tree:
#
#     docker build --tag mcomp --file docker/Dockerfile .
#
# docs/run/containers.md tells how to run it.
ARG BASE=debian:bookworm-slim

FROM ${BASE} AS build
COPY scripts/common.sh scripts/install-deps scripts/install-conda-deps /mcomp/scripts/
RUN /mcomp/scripts/install-deps build package
COPY . /mcomp
# mcomp.new only checks upgrades of the package, and would enlarge the image.
RUN /mcomp/scripts/package /packages \
    && dpkg-deb --raw-extract /packages/mcomp_*.deb /tmp/mcomp \
    && rm /tmp/mcomp/DEBIAN/mcomp.new \
    && dpkg-deb --root-owner-group --build /tmp/mcomp /packages/mcomp_*.deb

FROM ${BASE}
# The number is fixed: it owns the segment in shared memory and the snapshots, also for the next image.
RUN groupadd --gid 7100 mcomp \
    && useradd --uid 7100 --gid mcomp --no-create-home --home-dir /var/lib/mcomp --shell /usr/sbin/nologin mcomp \
    && install -d -o mcomp -g mcomp -m 0700 /var/lib/mcomp /var/lib/mcomp/snapshots
COPY --from=build /packages/mcomp_*.deb /packages/libmcomp0_*.deb /packages/
# Without the sample of mcomp.cfg: where none is mounted, a server is to say so, and not to start a grid of its own. Programs and library are in
# /usr/local, too, where images of version 0.1.0 had them. The script `dev` is for `docker run IMAGE dev`: an ENTRYPOINT would break other commands.
# The Helm chart uses wget to store Secrets.
RUN apt-get -q update \
    && DEBIAN_FRONTEND=noninteractive apt-get -q install -y --no-install-recommends /packages/*.deb wget \
    && ln -s /usr/bin/mcompd /usr/bin/mcomp-snapd /usr/bin/mcomp /usr/local/bin/ \
    && ln -s /usr/lib/*/libmcomp.so.* /usr/local/lib/ \
    && ln -s libmcomp.so.0 /usr/local/lib/libmcomp.so \
    && printf '#!/bin/sh\nexec mcomp dev "$@"\n' >/usr/local/bin/dev \
    && chmod 755 /usr/local/bin/dev \
    && rm -rf /etc/mcomp/mcomp.cfg /packages/* /var/lib/apt/lists/* /var/cache/apt/* /var/cache/debconf/*-old /var/lib/dpkg/*-old /var/log/apt \
        /var/log/dpkg.log /usr/share/locale/*/LC_MESSAGES/wget* /usr/share/info/wget*
# Late, so that another version or commit leaves the layers above as they are.
ARG VERSION=0.10.0
ARG REVISION=unknown
ARG CREATED=unknown
LABEL org.opencontainers.image.title="mcomp" \
      org.opencontainers.image.description="A protobuf-RPC memory grid: memory server, snapshot process, command line" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.documentation="docs/run/containers.md" \
      org.opencontainers.image.base.name="docker.io/library/debian:bookworm-slim" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${REVISION}" \
      org.opencontainers.image.created="${CREATED}"
# Published ports do not reach a container's loopback address. `mcomp dev` uses this one only with --trusted-network.
ENV MCOMP_DEV_LISTEN=0.0.0.0
# Selects the commands that `mcomp doctor` suggests.
ENV MCOMP_RUNNER=container
USER 7100:7100
WORKDIR /var/lib/mcomp
# Servers, 7100, and snapshot processes, 7200. They start only if mcomp.cfg has a section security, or trusted_network = true.
EXPOSE 7100 7200
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --timeout=5s --start-period=5m --retries=3 CMD ["mcomp", "status", "--node", "self", "--timeout", "4s"]
CMD ["mcompd", "--listen", "0.0.0.0:7100"]
