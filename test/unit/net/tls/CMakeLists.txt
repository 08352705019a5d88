# SPDX-License-Identifier: Apache-2.0
mcomp_unit_test(secure_identity test_identity.c LINK mcomp_tls)
mcomp_unit_test(secure_channel test_channel.c ${PROJECT_SOURCE_DIR}/test/lib/certificates.c LINK mcomp_client mcomp_tls)
target_link_options(test_secure_channel PRIVATE -Wl,--wrap=send -Wl,--wrap=recv)
mcomp_unit_test(secure_issue test_issue.c LINK mcomp_tls)
mcomp_unit_test(secure_records test_records.c ${PROJECT_SOURCE_DIR}/test/lib/certificates.c LINK mcomp_tls)
