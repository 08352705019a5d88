# SPDX-License-Identifier: Apache-2.0
# Uses the client library by what its headers publish and by client/region_io.h, and is a part of libmcomp itself.
mcomp_part(region adopt.c create.c directory.c drop.c epochs.c format.c grow.c load.c lock_place.c move.c place.c range.c region.c replace.c scan.c txn.c
  type_name.c
  LINK mcomp_base)
