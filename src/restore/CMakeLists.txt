# SPDX-License-Identifier: Apache-2.0
# Uses only the public interface of the client library. Each program chooses the form in which it links that.
mcomp_part(restore . LINK mcomp_config mcomp_wire mcomp_snapshot mcomp_regions mcomp_structures Threads::Threads)
