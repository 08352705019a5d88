# SPDX-License-Identifier: Apache-2.0
# Rules and formats, without I/O.
foreach(part txn locks council regions)
  mcomp_part(${part} ${part} LINK mcomp_base)
endforeach()
# The option lets the compiler vectorize the renumbering of links.
set_source_files_properties(regions/name_index.c PROPERTIES COMPILE_OPTIONS -O3)
mcomp_part(structures structures LINK mcomp_base mcomp_proto)
# Only servers link the arithmetic of tables. The options let the compiler vectorize it, and keep the optimizers' rounding the same on all machines.
mcomp_part(tables tables LINK mcomp_structures m)
set_source_files_properties(tables/optimizer.c PROPERTIES COMPILE_OPTIONS "-O3;-fno-math-errno;-ffp-contract=off")
set_source_files_properties(tables/score.c PROPERTIES COMPILE_OPTIONS "-O3;-fno-math-errno;-ffp-contract=fast")
mcomp_part(rounds snapshot LINK mcomp_base mcomp_proto)
mcomp_part(proof journal LINK mcomp_base)
