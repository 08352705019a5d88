# SPDX-License-Identifier: Apache-2.0
mcomp_unit_test(proof test_proof.c LINK mcomp_proof)
