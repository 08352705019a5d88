# SPDX-License-Identifier: Apache-2.0
mcomp_part(journal clocks.c filesystem.c journal.c past.c read.c salvage.c timeline.c LINK mcomp_base)
