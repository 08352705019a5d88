# SPDX-License-Identifier: Apache-2.0
"""NumPy arrays that are stored in the grid or in a snapshot file. Imported on first use."""
