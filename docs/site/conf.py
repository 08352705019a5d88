# SPDX-License-Identifier: Apache-2.0
"""Sphinx's settings for the site that scripts/docs builds."""

import gc
import sys
from pathlib import Path

from docutils.nodes import document
from sphinx.addnodes import pending_xref
from sphinx.application import Sphinx

sys.path.insert(0, str(Path(__file__).parents[2] / "clients/python"))
from mcomp import __version__ as release

project = "mcomp"
extensions = ["myst_parser", "sphinx.ext.autodoc"]
myst_heading_anchors = 6
smartquotes = False  # It would turn --option into a dash.
highlight_language = "text"
suppress_warnings = ["misc.highlighting_failure"]  # Examples may omit code.

add_module_names = False
autodoc_member_order = "bysource"
autodoc_preserve_defaults = True
default_role = "literal"
maximum_signature_line_length = 120
toc_object_entries_show_parents = "hide"

html_theme = "furo"
html_title = f"mcomp {release}"
html_static_path = ["site.css"]
html_css_files = ["site.css"]
html_search_scorer = str(Path(__file__).with_name("scorer.js"))
html_copy_source = False
html_show_copyright = False
html_domain_indices = False
html_show_search_summary = False  # Browsers do not let a local file fetch others.

gc.set_threshold(200_000)  # Most objects live until the end, so frequent collections only cost time.


def indent_example(_app: Sphinx, _kind: str, _name: str, _value: object, _options: object, lines: list[str]) -> None:
    """Restores the indentation of a docstring's example, which is lost if only the first line precedes it."""
    if len(lines) > 2 and lines[0].endswith("::") and not lines[2].startswith(" "):
        lines[2:] = [f"    {line}" for line in lines[2:]]


def require_exact_targets(_app: Sphinx, tree: document) -> None:
    """Keeps a type such as `bytes` from being linked to any attribute of that name."""
    for reference in tree.findall(pending_xref):
        reference.attributes.pop("refspecific", None)


def setup(app: Sphinx) -> None:
    app.connect("autodoc-process-docstring", indent_example)
    app.connect("doctree-read", require_exact_targets)
