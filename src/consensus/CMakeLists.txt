# SPDX-License-Identifier: Apache-2.0
set(links mcomp_base mcomp_config mcomp_secure mcomp_wire mcomp_link mcomp_proto libev Threads::Threads)
if(TARGET libraft)
  mcomp_part(consensus voters.c consensus.c engine.c message.c store.c store_file.c store_watermark.c talk.c LINK ${links} libraft)
else()
  mcomp_part(consensus voters.c absent.c LINK ${links})
endif()
