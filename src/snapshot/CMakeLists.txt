# SPDX-License-Identifier: Apache-2.0
mcomp_part(snapshot
  advice.c freeze.c round.c leader.c schedule.c chunk.c copies.c format.c file_write.c file_index.c file_read.c file_verify.c file_diff.c directory.c
  ranges.c retention.c sink.c
  LINK mcomp_base mcomp_proto PkgConfig::ZSTD Threads::Threads)
