# SPDX-License-Identifier: Apache-2.0
"""Taking, listing, fetching and restoring snapshots. Imported on first use."""
