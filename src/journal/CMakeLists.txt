# SPDX-License-Identifier: Apache-2.0
mcomp_part(journal filesystem.c journal.c past.c read.c salvage.c LINK mcomp_base)
