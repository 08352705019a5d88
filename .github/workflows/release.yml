# SPDX-License-Identifier: Apache-2.0
# Builds and tests the files of scripts/release for a tag, and attaches them to its release. A new release is a draft.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the version of the Debian packages counts the commits
          persist-credentials: false

      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
          init-shell: none

      - name: Start Debian 12
        run: |
          docker run --detach --name mcomp-release --init --privileged --cgroupns host --shm-size 14g --env CI \
            --env PATH=/opt/tools/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin \
            --volume /var/tmp --volume "$RUNNER_TEMP/bin:/usr/local/sbin:ro" --workdir /checkout debian:12 sleep infinity
          docker cp . mcomp-release:/checkout
          docker exec mcomp-release sh -ec 'chown -R root: .; apt-get -q update; apt-get -q install -y ca-certificates'

      # GCC and CMake come from scripts/install-deps.
      - name: Install the toolchains
        run: >-
          docker exec mcomp-release micromamba create --quiet --yes --prefix /opt/tools --override-channels --channel conda-forge
          "python=$(cat .python-version)" go=1.27 nodejs=26 openjdk=25 maven=3.10 rust=1.100

      - name: Build
        run: |
          docker exec mcomp-release scripts/install-deps build test clients stubs cluster package
          docker exec mcomp-release scripts/release --tag "$GITHUB_REF_NAME"

      - name: Test
        run: |
          docker exec mcomp-release test/platform/release/run build/dist
          docker cp mcomp-release:/checkout/build/dist "$RUNNER_TEMP/dist"

      - uses: actions/upload-artifact@v6
        with:
          name: dist
          path: ${{ runner.temp }}/dist
          if-no-files-found: error

  # Only this job may write, and it runs no code from the build.
  attach:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: dist

      - name: Attach the files
        run: |
          sha256sum --check SHA256SUMS
          gh release view "$GITHUB_REF_NAME" >/dev/null ||
            gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "mcomp ${GITHUB_REF_NAME#v}" --notes "See CHANGELOG.md."
          gh release upload --clobber "$GITHUB_REF_NAME" ./*
