# SPDX-License-Identifier: Apache-2.0
"""The version, alone: building the package reads it here."""
VERSION = "0.10.0"
