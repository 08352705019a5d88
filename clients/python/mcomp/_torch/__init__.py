# SPDX-License-Identifier: Apache-2.0
"""The implementation of mcomp.torch. docs/internals/tables.md describes the design."""
