# SPDX-License-Identifier: Apache-2.0
"""Generates the site's reference pages from the man pages and from the Python, TypeScript, C and gRPC sources."""

import importlib
import inspect
import json
import re
import subprocess
import sys
import tempfile
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

PYTHON_PAGES = {
    "grid": ("Grids, regions and locks", "_client _data"),
    "structures": ("Dictionaries, job queues and logs", "_structures"),
    "arrays": ("Arrays", "_arrays"),
    "tables": ("Tables", "_tables"),
    "snapshots": ("Snapshot files", "snapshot _snapshots"),
    "errors": ("Errors", "errors"),
    "status": ("Configuration, status and hooks", "config _base"),
}
ASYNC_CLASSES = """
    aio.Grid aio.Region aio.Transaction aio.Watch _structures.aio_dicts.AsyncDictionary
    _structures.cached_dicts.AsyncCachedDictionary
    _structures.aio_dicts.AsyncLimiter _structures.aio_jobs.AsyncQueue _structures.aio_jobs.AsyncJob
    _structures.aio_jobs.AsyncSchedule _structures.aio_workers.AsyncWorker _structures.logs.AsyncLog
    _data.barriers.AsyncBarrier _tables.table.AsyncTable
"""


class Page(NamedTuple):
    path: str
    text: str
    source: Path | None = None  # Links to this path of the repository lead to the page.


def format_index(title: str, introduction: str, entries: str = "*") -> str:
    return f"# {title}\n\n{introduction}\n\n```{{toctree}}\n:glob:\n:maxdepth: 1\n\n{entries}\n```\n"


def format_comment(comment: str) -> str:
    """Converts a comment without its markers to Markdown. Paragraphs with aligned columns keep their layout."""
    blocks = []
    for paragraph in re.split(r"\n\n+|\n(?=[A-Z]\w+: )", comment.strip()):
        if re.search(r"\n  +\S.*\S  |^ |: +[A-Z_]+  ", paragraph):
            blocks.append(f"```text\n{textwrap.dedent(paragraph)}\n```")
        else:
            blocks.append(re.sub(r"(`[^`]*`)|([*<\[\\])", lambda m: m[1] or f"\\{m[2]}", " ".join(paragraph.split())))
    return "\n\n".join(blocks) + "\n\n"


def convert_man_pages() -> Iterator[Page]:
    paths = sorted(Path("docs/man").glob("*.[1-8]"))
    names = {path.name for path in paths}
    for path in paths:
        html = subprocess.check_output(["mandoc", "-Thtml", "-Ofragment,man=%N.%S.html", path], encoding="utf-8")
        html = re.sub(r'(?<=class="Xr")\s+href="([^"]+)\.html"', lambda m: m[0] if m[1] in names else "", html)
        text = f"# {path.stem}({path.suffix[1:]})\n\n"
        sections = re.findall(
            r'<h1 class="Sh" id="(.*?)".*?</h1>(.*?)</section>\s*(?=<section class="Sh"|</div>)', html, re.S
        )
        for anchor, body in sections:
            text += f"## {anchor.replace('_', ' ').capitalize()}\n\n"
            text += f'```{{raw}} html\n<div class="man" id="{anchor}">{body}</div>\n```\n\n'
        yield Page(f"{path}.md", text, path)
    index = format_index("Man pages", "Each command also explains itself with `--help`.", "mcomp.1.md\n*")
    directory = Path("docs/man")
    yield Page(f"{directory}/index.md", index, directory)


def format_python_classes(title: str, names: list[str]) -> str:
    options = "   :members:\n   :undoc-members:\n   :inherited-members: tuple, int, str, BaseException, OSError\n"
    classes = "".join(f".. autoclass:: mcomp.{name}\n{options}\n" for name in names)
    return f"{title}\n{'=' * len(title)}\n\n{classes}"


def document_python() -> Iterator[Page]:
    sys.path.insert(0, "clients/python")
    classes = dict(inspect.getmembers(importlib.import_module("mcomp"), inspect.isclass))
    first = ("Grid", "Dictionary", "Error")
    for page, (title, packages) in PYTHON_PAGES.items():
        prefixes = tuple(f"mcomp.{package}" for package in packages.split())
        names = [name for name in classes if classes[name].__module__.startswith(prefixes)]
        names.sort(key=lambda name: name not in first)
        yield Page(f"api/python/{page}.rst", format_python_classes(title, names))
    yield Page("api/python/aio.rst", format_python_classes("With asyncio: mcomp.aio", ASYNC_CLASSES.split()))
    introduction = "[The Python client's page](/clients/python/README.md) shows how to install and use these classes."
    yield Page("api/python/index.md", format_index("Python API", introduction, "\n".join([*PYTHON_PAGES, "aio"])))


def split_typescript_reference(text: str) -> Iterator[Page]:
    """Gives each class a page, and omits the sections of TypeDoc's output that only repeat a signature."""
    text = re.sub(r"(?<!\\)\[([^\[\]]+)\]\(#[^)]*\)", r"\1", text).replace("\n***\n", "")
    repeated = "(?:Type )?Parameters|Returns|Inherited from|Overrides|Implementation of"
    text = re.sub(rf"^(#+) (?:{repeated})\n(?:(?:[^#\n].*|\1#.*|#{{6}} .*)?\n)*", "", text, flags=re.M)
    text = re.sub(r"^#+ \w+ Signature\n", "", text, flags=re.M)
    text = re.sub(r"^#{5,} (.*)", r"**\1**", text, flags=re.M)
    types = "# Options, results and functions\n\n"
    for section in re.split(r"^(?=## )", text, flags=re.M):
        if "\n### Methods\n" in section:
            yield Page(f"api/typescript/{section.split()[1]}.md", re.sub(r"^#", "", section, flags=re.M))
        else:
            types += section
    yield Page("api/typescript/types.md", types)
    introduction = "[The JavaScript client's page](/clients/node/README.md) shows how to install and use these classes."
    yield Page("api/typescript/index.md", format_index("TypeScript API", introduction, "Grid\n*"))


def document_typescript(node_modules: Path) -> Iterator[Page]:
    client = Path("clients/node").resolve()
    with tempfile.TemporaryDirectory() as work:
        settings = {
            "extends": f"{client}/tsconfig.json",
            "include": [f"{client}/src"],
            "compilerOptions": {"typeRoots": [f"{node_modules}/@types"]},
        }
        Path(work, "tsconfig.json").write_text(json.dumps(settings), encoding="utf-8")
        # The generated protobuf code may be missing, and the public interface does not depend on it.
        options = (
            "--skipErrorChecking --plugin typedoc-plugin-markdown --router module --logLevel Error --readme none "
            "--excludeInternal --excludePrivate --excludeProtected --excludeExternals --disableSources "
            "--hidePageHeader --hideBreadcrumbs --hidePageTitle --hideGroupHeadings --useCodeBlocks --expandParameters"
        )
        command = [f"{node_modules}/.bin/typedoc", *options.split(), "--tsconfig", f"{work}/tsconfig.json"]
        subprocess.run([*command, "--out", f"{work}/out", f"{client}/src/index.ts"], check=True)
        text = Path(work, "out/README.md").read_text(encoding="utf-8")
    yield from split_typescript_reference(text)


def format_c_declarations(block: str) -> str:
    """Formats a documentation comment and the declarations that follow it."""
    comment, code = block[3:].split("*/", 1) if block.startswith("/**") else ("", block)
    code = re.sub(r"^\{\n.*?^\}$|MCOMP_(API|MUST_CHECK) ", "", code, flags=re.M | re.S).strip()
    code = re.sub(r"^ {12,}(?=\w)", "    ", code, flags=re.M)
    names = re.findall(
        r"^(?:(?:struct|enum) (\w+)(?: \{|;)|#define (\w+)|\w[\w *]*?\(?\*?\b(mcomp_\w+)\)?\()", code, re.M
    )
    heading = f"## {', '.join(dict.fromkeys(map(''.join, names)))}\n\n" if names else ""
    return heading + (f"```c\n{code}\n```\n\n" if code else "") + format_comment(re.sub(r"\n \* {0,2}", "\n", comment))


def document_c() -> Iterator[Page]:
    boilerplate = r"^/\* (SPDX|----).*|^#ifndef \w+_H\n.*|^#if(?s:.*?)^#endif.*|^#(include|endif).*"
    for path in sorted(Path("include").glob("*.h")):
        source = re.sub(boilerplate, "", path.read_text(encoding="utf-8"), flags=re.M).strip()
        blocks = re.split(r"\n\n+(?=\S)|\n(?=/\*\*)", source)
        yield Page(f"api/c/{path.stem}.md", f"# {path.name}\n\n" + "".join(map(format_c_declarations, blocks)), path)
    introduction = "[libmcomp(3)](/docs/man/libmcomp.3.md) explains how to compile and link a program."
    yield Page("api/c/index.md", format_index("C API", introduction), Path("include"))


def document_grpc() -> Iterator[Page]:
    source = Path("proto/mcomp/api/v1/api.proto").read_text(encoding="utf-8")

    def convert(comment: str) -> str:
        return format_comment(re.sub(r"^ *//(?: SPDX.*| ?)", "", comment, flags=re.M))

    types = {
        m[1]: m[0] for m in re.finditer(r"^(?://.*\n)*(?:message|enum) (\w+) \{(?:.*\}.*|(?s:.*?)^\})", source, re.M)
    }
    unused = dict(types)
    text = "# gRPC API\n\n" + convert(source[: source.index("syntax =")])
    methods = r"^  // ---- (.*) ----|^((?:  //.*\n)*)  (rpc (\w+)\((\w+)\) returns \((?:stream )?(\w+)\).*)"
    for group, comment, declaration, name, *messages in re.findall(methods, source, re.M):
        if group:
            text += f"## {group.capitalize()}\n\n"
            continue
        code = "\n\n".join([declaration, *(unused.pop(message, types[message]) for message in messages)])
        text += f"### {name}\n\n{convert(comment)}```protobuf\n{code}\n```\n\n"
    text += "## Other types\n\n" + "".join(f"### {name}\n\n```protobuf\n{unused[name]}\n```\n\n" for name in unused)
    yield Page("api/grpc/index.md", text)


def generate_pages(node_modules: Path) -> Iterator[Page]:
    yield from convert_man_pages()
    yield from document_python()
    yield from document_typescript(node_modules)
    yield from document_c()
    yield from document_grpc()
