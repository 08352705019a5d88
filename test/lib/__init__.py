# SPDX-License-Identifier: Apache-2.0
"""Fixtures and helpers that the tests share. Tests import this package with PYTHONPATH=test."""
