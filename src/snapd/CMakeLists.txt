# SPDX-License-Identifier: Apache-2.0
mcomp_part(snapd . files labels past round EXCEPT main.c LINK mcomp_snapclient mcomp_snapshot mcomp_journal mcomp_segment mcomp_link mcomp_daemon)

add_executable(mcomp-snapd main.c)
target_link_libraries(mcomp-snapd PRIVATE mcomp_snapd mcomp_flags)
install(TARGETS mcomp-snapd RUNTIME)
