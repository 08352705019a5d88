# SPDX-License-Identifier: Apache-2.0
"""Transactions: splitting them by node, and the commit protocol."""
