# SPDX-License-Identifier: Apache-2.0
# The load generator for pipelined calls.
add_executable(load load.c mcomp_driver.c text_driver.c)
target_link_libraries(load PRIVATE mcomp_client mcomp_base mcomp_flags PkgConfig::OPENSSL m)
