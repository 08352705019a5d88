# SPDX-License-Identifier: Apache-2.0
"""Tables: rows of weights by id, which the nodes train and search. Only activity.py, description.py and mixins.py
work without NumPy."""
