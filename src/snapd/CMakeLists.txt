# SPDX-License-Identifier: Apache-2.0
mcomp_part(snapd
  board.c collect.c conn.c director.c exchange.c fetch.c files.c journal_source.c listing.c marker.c member.c offer.c oplog.c past.c peer.c replay.c
  request.c runner.c task.c window_store.c yield.c
  LINK mcomp_snapshot mcomp_journal mcomp_segment mcomp_link mcomp_daemon mcomp_wire mcomp_config mcomp_base mcomp_proto libev Threads::Threads)

add_executable(mcomp-snapd main.c)
target_link_libraries(mcomp-snapd PRIVATE mcomp_snapd mcomp_flags)
install(TARGETS mcomp-snapd RUNTIME)
