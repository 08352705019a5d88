# SPDX-License-Identifier: Apache-2.0
# Uses only the public interface of the client library. Each program chooses the form in which it links that.
mcomp_part(restore . LINK mcomp_config mcomp_wire mcomp_snapshot mcomp_regions mcomp_structures Threads::Threads)

# Reads tables in snapshots, and copies them into a grid, for the command line and the directory's node.
mcomp_part(restore_tables tables LINK mcomp_restore mcomp_client)
