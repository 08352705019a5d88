# SPDX-License-Identifier: Apache-2.0
mcomp_part(tls tls LINK mcomp_base mcomp_config PkgConfig::OPENSSL Threads::Threads)
mcomp_part(wire wire LINK mcomp_base mcomp_config mcomp_proto)
set(without_loop link/blocking.c link/connector.c link/resolver.c) # also in libmcomp, which has no libev
mcomp_part(blocking ${without_loop} LINK mcomp_tls mcomp_wire)
mcomp_part(link link EXCEPT ${without_loop} LINK mcomp_blocking libev)
mcomp_part(daemon daemon LINK mcomp_tls libev)
