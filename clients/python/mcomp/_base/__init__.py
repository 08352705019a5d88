# SPDX-License-Identifier: Apache-2.0
"""Building blocks that need no connection: the wire format, connection strings, hooks, status types and platform
differences."""
