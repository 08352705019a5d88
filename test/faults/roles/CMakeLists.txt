# SPDX-License-Identifier: Apache-2.0
mcomp_integration_test(killed_primaries 3600)
mcomp_needs_shared_memory(integration-killed_primaries)
