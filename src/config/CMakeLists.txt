# SPDX-License-Identifier: Apache-2.0
mcomp_part(config . LINK mcomp_base)
