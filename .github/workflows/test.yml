# SPDX-License-Identifier: Apache-2.0
# Runs CI for each change, and some parts of `scripts/test long` each night, so that a week covers all of them.
name: test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      steps:
        description: Arguments of scripts/test, such as "long fuzz"
        default: nightly
        required: true

permissions:
  contents: read

# A new run cancels the pending one of its group, so only the runs of a pull request share a group.
concurrency:
  group: ${{ github.event_name == 'pull_request' && github.ref || github.run_id }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    # The part `large` needs 63 GiB of disk space and 12 GiB of shared memory. Name such a runner in the variable LONG_RUNNER.
    runs-on: ${{ (github.event.schedule || inputs.steps) && vars.LONG_RUNNER || 'ubuntu-24.04' }}
    timeout-minutes: ${{ (github.event.schedule || inputs.steps) && 360 || 90 }}
    env:
      STEPS: ${{ github.event.schedule && 'nightly' || inputs.steps }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests take earlier releases from the history
          persist-credentials: false

      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
          init-shell: none

      # Tests create namespaces and start their own container engine. A job's `container` would give them the runner's
      # engine, which cannot see their files.
      - name: Start Debian 12
        run: |
          docker run --detach --name mcomp-test --init --privileged --cgroupns host --shm-size 14g --env CI \
            --env PATH=/opt/tools/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin \
            --volume /var/tmp --volume "$RUNNER_TEMP/bin:/usr/local/sbin:ro" --workdir /mcomp debian:12 sleep infinity
          docker cp . mcomp-test:/mcomp
          docker exec mcomp-test sh -ec 'chown -R root: .; apt-get -q update; apt-get -q install -y ca-certificates git procps'

      # GCC and CMake come from scripts/install-deps.
      - name: Install the toolchains
        run: >-
          docker exec mcomp-test micromamba create --quiet --yes --prefix /opt/tools --override-channels --channel conda-forge
          "python=$(cat .python-version)" go=1.27 nodejs=26 openjdk=25 maven=3.10 rust=1.100

      - name: Run CI
        if: ${{ !env.STEPS }}
        run: docker exec mcomp-test .ci/run

      - name: Run long tests
        if: env.STEPS
        run: xargs docker exec mcomp-test scripts/test <<<"$STEPS"

      - name: Collect the results
        if: always()
        run: |
          trap 'docker rm --force --volumes mcomp-test' EXIT
          docker cp mcomp-test:/mcomp/build/results "$RUNNER_TEMP/results"

      - uses: actions/upload-artifact@v6
        if: always()
        with:
          name: results
          path: ${{ runner.temp }}/results
