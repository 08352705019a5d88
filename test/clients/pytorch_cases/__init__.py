# SPDX-License-Identifier: Apache-2.0
"""The cases of test/clients/pytorch.py. They run in one process, since importing PyTorch is slow."""
