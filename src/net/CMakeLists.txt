# SPDX-License-Identifier: Apache-2.0
mcomp_part(tls tls LINK mcomp_base mcomp_config PkgConfig::OPENSSL Threads::Threads)
mcomp_part(wire wire LINK mcomp_base mcomp_config mcomp_proto)
mcomp_part(link link LINK mcomp_tls mcomp_wire libev)
mcomp_part(daemon daemon LINK mcomp_tls libev)
