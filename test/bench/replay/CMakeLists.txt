# SPDX-License-Identifier: Apache-2.0
# Replays requests against mcomp, Redis or memcached; used by hit-rates and sizes.
add_executable(replay replay.c)
target_link_libraries(replay PRIVATE mcomp_client mcomp_base mcomp_flags)
