# SPDX-License-Identifier: Apache-2.0
mcomp_unit_test(daemon_rights test_rights.c LINK mcomp_daemon)
