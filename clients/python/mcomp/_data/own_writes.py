# SPDX-License-Identifier: Apache-2.0
"""Tells loops over arrays that this process has written, so that what they have read ahead may be outdated."""

latest = object()  # replaced after each write of a blocking grid
