# SPDX-License-Identifier: Apache-2.0
"""The parts of scripts/release that build programs for any Linux with glibc."""
