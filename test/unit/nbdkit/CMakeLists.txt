# SPDX-License-Identifier: Apache-2.0
mcomp_unit_test(nbdkit_disk test_disk.c LINK test_client_fixture mcomp_nbdkit mcomp_client)
