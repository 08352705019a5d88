# SPDX-License-Identifier: Apache-2.0
"""usage: collect.py DIRECTORY NODE_MODULES

Fills DIRECTORY with the input of Sphinx: the repository's Markdown, the files that it links to, the generated
references, and the navigation. Run it from the top of the repository."""

import os
import re
import shutil
import sys
from pathlib import Path

import references

# The sections of the navigation. Each page appears at the first pattern that matches it.
NAVIGATION = {
    "Start": "docs/start/concepts docs/start/guide docs/start/*",
    "Write programs": "docs/use/local-grid docs/use/dictionaries docs/use/jobs docs/use/logs docs/use/locks "
    "docs/use/regions docs/use/arrays docs/use/tables docs/use/pytorch docs/use/transactions docs/use/* "
    "clients/*/README",
    "Run a grid": "docs/run/install docs/run/containers docs/run/kubernetes docker/README docs/run/durability "
    "docs/run/two-copies docs/run/snapshots docs/run/backup docs/run/recovery docs/run/*",
    "Reference": "docs/reference/configuration docs/man/index api/*/index docs/reference/* CHANGELOG",
    "Contribute": "CONTRIBUTING HACKING SECURITY docs/internals/overview",
}
FIRST_PAGES = ("*.md", "docs/*/*.md", "clients/*/README.md", "docker/README.md")
CODE_OR_LINK = re.compile(r"(?s:```.*?```)|`[^`\n]*`|(!?)\[((?:`[^`]*`|[^\[\]`])*)\]\(([^)\s#]*)(#[^)\s]*)?\)")
# Examples and configurations of these types get pages. Other files are offered for download.
LEXERS = {".c": "c", ".cfg": "text", ".py": "python", ".go": "go", ".mjs": "js", ".yaml": "yaml", ".proto": "protobuf"}


class Collector:
    """Copies pages into the site's source directory, together with everything that they link to."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.pages: dict[Path, Path] = {}  # from a path in the repository to the file that links to it should use

    def write(self, page: Path, text: str) -> None:
        (self.root / page).parent.mkdir(parents=True, exist_ok=True)
        (self.root / page).write_text(text, encoding="utf-8")

    def add(self, path: Path) -> Path:
        """Adds a file of the repository, and returns its place in the site."""
        if path in self.pages:
            return self.pages[path]
        if path.suffix == ".md":
            self.pages[path] = Path("index.md") if path == Path("README.md") else path
            text = CODE_OR_LINK.sub(lambda link: self.rewrite_link(path, link), path.read_text(encoding="utf-8"))
            self.write(self.pages[path], f"---\norphan: true\n---\n{text}")
        elif path.suffix not in LEXERS or path.parts[0] in ("src", "test"):
            self.pages[path] = path
            (self.root / path).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(path, self.root / path)
        else:
            self.pages[path] = Path(f"files/{path}.md")
            code = f"`````{LEXERS[path.suffix]}\n{path.read_text(encoding='utf-8')}\n`````"
            self.write(self.pages[path], f"---\norphan: true\nnosearch: true\n---\n# `{path}`\n\n{code}\n")
        return self.pages[path]

    def rewrite_link(self, page: Path, link: re.Match[str]) -> str:
        """Points a link at its target's page. A link to a directory without a README becomes plain text."""
        mark, label, address, anchor = link.groups("")
        if not address or ":" in address:
            return link[0]
        target = Path(os.path.normpath(page.parent / address))
        if not target.exists():
            sys.exit(f"{page}: broken link to {address}")
        if target.is_dir() and target not in self.pages:
            target /= "README.md"
            if not target.exists():
                return label
        return f"{mark}[{label}]({os.path.relpath(self.add(target), page.parent)}{anchor})"

    def append_navigation(self, parent: str, patterns: str, caption: str = "") -> None:
        paths = [path for pattern in patterns.split() for path in sorted(self.root.glob(f"{pattern}.md"))]
        entries = dict.fromkeys(f"/{path.relative_to(self.root)}\n" for path in paths if path != self.root / parent)
        options = f":hidden:\n:caption: {caption}" if caption else ":hidden:"
        with open(self.root / parent, "a", encoding="utf-8") as file:
            file.write(f"\n```{{toctree}}\n{options}\n\n{''.join(entries)}```\n")


def main() -> None:
    root, node_modules = map(Path, sys.argv[1:])
    collector = Collector(root)
    for page in references.generate_pages(node_modules):
        collector.write(Path(page.path), page.text)
        if page.source:
            collector.pages[page.source] = Path(page.path)
    for pattern in FIRST_PAGES:
        for path in Path().glob(pattern):
            collector.add(path)
    for caption, patterns in NAVIGATION.items():
        collector.append_navigation("index.md", patterns, caption)
    collector.append_navigation("docs/internals/overview.md", "docs/internals/*")


if __name__ == "__main__":
    main()
