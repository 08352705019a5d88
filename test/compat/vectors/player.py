#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Play the nodes of one case of exchanges.json or transactions.json for the client under test. README.md tells how.

usage: player.py FILE CASE [--tls] [--patience SECONDS]
       player.py FILE - [--tls] [--patience SECONDS]
       player.py FILE --list [--have NEED,NEED,...]
"""
import argparse
import json
import pathlib
import sys
import tempfile
import threading

sys.dont_write_bytecode = True

import playing
import securing
import stock


def write_config(folder, case, ports, ca=None):
    """A mcomp.cfg that describes the grid of the case, secured if there is a ca; its path."""
    grid = case["grid"]
    lines = [f'grid = "{grid["name"]}"', f"segment_size = {grid['segment_size']}", f"nodes = {grid['nodes']}"]
    lines += [f'node {i} {{ address = "127.0.0.1:{port}" }}' for i, port in enumerate(ports)]
    lines += [f"server {{ max_message = {grid['max_message']} }}"]
    lines += [f'security {{ ca = "{ca}" }}'] if ca else []
    path = pathlib.Path(folder) / "mcomp.cfg"
    path.write_text("\n".join(lines) + "\n")
    return str(path)


def list_cases(cases, have):
    known = None if have is None else set(have.split(",")) - {""}
    for case in cases:
        if known is None or set(case.get("needs", [])) <= known:
            print(case["name"])


class Secured:
    """Nodes with TLS, and a client's certificate. In a folder that lives as long as this process."""

    def __init__(self, grid):
        sys.path.append(str(pathlib.Path(__file__).resolve().parents[2]))
        from lib.certificates import Authority
        self.folder = tempfile.TemporaryDirectory(prefix="mcomp-player-")
        authority = Authority(pathlib.Path(self.folder.name) / "tls", grid)
        self.nodes = securing.Nodes(authority)
        self.client = authority.admin("player")


def play(case, mcomp, silence, wait_for_calls, secured=None):
    """The result as README.md describes it. wait_for_calls returns when the client has made its calls."""
    play_ = playing.Play(case, mcomp, silence=silence, secured=secured and secured.nodes)
    with tempfile.TemporaryDirectory(prefix="mcomp-player-") as folder:
        ports = play_.listen()
        told = {"config": write_config(folder, case, ports, secured and secured.nodes.ca), "addresses": [f"127.0.0.1:{port}" for port in ports],
                "case": case}
        if secured:
            told["environment"] = secured.client.environment()
        print(json.dumps(told), flush=True)
        threading.Thread(target=lambda: (wait_for_calls(), play_.calls_are_made()), daemon=True).start()
        return {"problems": play_.wait(), **({"unfinished": True} if play_.is_unfinished() else {})}


def play_one(case, silence, secured):
    """Exit status."""
    problems = play(case, stock.load()[0], silence, sys.stdin.read, secured)["problems"]
    for problem in problems:
        print(problem, file=sys.stderr)
    sys.stderr.flush()
    return 1 if problems else 0


def play_many(cases, silence, secured):
    """The cases that standard input names."""
    mcomp, _ = stock.load()
    by_name = {case["name"]: case for case in cases}
    while name := sys.stdin.readline().strip():
        print(json.dumps(play(by_name[name], mcomp, silence, sys.stdin.readline, secured)), flush=True)
    return 0


def main():
    parser = argparse.ArgumentParser(description="Play the nodes of one case for a client.")
    parser.add_argument("file")
    parser.add_argument("case", nargs="?")
    parser.add_argument("--list", action="store_true", help="print the names of the cases")
    parser.add_argument("--have", help="with --list: only those that need nothing but these, with commas between")
    parser.add_argument("--tls", action="store_true", help="be a secured grid; `environment` names the client's certificate")
    parser.add_argument("--patience", type=float, default=playing.SILENCE_S, metavar="SECONDS",
                        help="give up when nothing was sent or received for so long (default %(default)s)")
    options = parser.parse_args()
    cases = json.loads(pathlib.Path(options.file).read_text())["cases"]
    if options.list:
        list_cases(cases, options.have)
        return 0
    secured = Secured(cases[0]["grid"]["name"]) if options.tls else None
    if options.case == "-":
        return play_many(cases, options.patience, secured)
    found = [case for case in cases if case["name"] == options.case]
    if not found:
        parser.error(f"{options.file} has no case {options.case}: --list prints their names")
    return play_one(found[0], options.patience, secured)


if __name__ == "__main__":
    sys.exit(main())
