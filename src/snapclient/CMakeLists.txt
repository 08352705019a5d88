# SPDX-License-Identifier: Apache-2.0
# The client of the snapshot processes, for the command line and the gateway. It is not part of libmcomp, which must not need zstd.
mcomp_part(snapclient . LINK mcomp_link mcomp_snapshot)
