# SPDX-License-Identifier: Apache-2.0
mcomp_part(structures dict.c dict_clock.c dict_long.c dict_room.c events.c jobs.c limiter.c siphash.c LINK mcomp_base)
