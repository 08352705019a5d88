# SPDX-License-Identifier: Apache-2.0
"""Dictionaries, job queues and event logs, and the transactions that change them."""
