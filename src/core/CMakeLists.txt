# SPDX-License-Identifier: Apache-2.0
# Rules and formats, without I/O.
foreach(part txn locks council regions)
  mcomp_part(${part} ${part} LINK mcomp_base)
endforeach()
mcomp_part(structures structures LINK mcomp_base mcomp_proto)
mcomp_part(rounds snapshot LINK mcomp_base mcomp_proto)
