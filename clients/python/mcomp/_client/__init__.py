# SPDX-License-Identifier: Apache-2.0
"""The blocking interface, and the parts of it that mcomp.aio shares: options, discovery and the lock manager."""
