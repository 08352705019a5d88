# SPDX-License-Identifier: Apache-2.0
mcomp_part(base . LINK PkgConfig::OPENSSL)
