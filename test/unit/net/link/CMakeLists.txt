# SPDX-License-Identifier: Apache-2.0
mcomp_unit_test(link_stream test_stream.c LINK mcomp_link)
mcomp_unit_test(link_dialler test_dialler.c LINK mcomp_link)
target_link_options(test_link_dialler PRIVATE -Wl,--wrap=resolver_recall)
mcomp_unit_test(link_resolver test_resolver.c LINK mcomp_blocking -Wl,--wrap=config_resolve)
