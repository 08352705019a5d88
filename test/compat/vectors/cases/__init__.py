# SPDX-License-Identifier: Apache-2.0
"""Tables from which ../generate makes the vectors."""
