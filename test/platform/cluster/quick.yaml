# SPDX-License-Identifier: Apache-2.0
# Besides docker/compose.yaml: tests wait for health often, and five seconds each time are long. Less than three cost more: each check starts
# a process in each container, and other tests run beside.
x-quick: &quick
  healthcheck: { interval: 3s }

services:
  mcompd-0: *quick
  mcompd-1: *quick
  mcompd-2: *quick
  snapd-0: *quick
  snapd-1: *quick
  snapd-2: *quick
