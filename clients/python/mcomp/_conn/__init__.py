# SPDX-License-Identifier: Apache-2.0
"""The non-blocking engine: connections to nodes, TLS, failover, and the requests in flight."""
