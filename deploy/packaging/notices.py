#!/usr/bin/env python3
"""Prints the licence notices of all code that is linked into the program, on this machine's architecture."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

PROJECT = Path(__file__).resolve().parents[2]
NOTICE_NAME = re.compile(r"(?i)(licen[cs]e|unlicense|copying|copyright|notice)")
SOURCE_SUFFIXES = {".rs", ".c", ".h", ".py", ".sh", ".toml"}
INTRODUCTION = """\
Relais contains the code that is listed here. Where its authors offer a choice of licences, Relais does not choose the GPL.
The unchanged source of each crate is at https://crates.io/crates/NAME/VERSION.

Relais also contains:
- the standard library of Rust: Copyright The Rust Project Developers, MIT OR Apache-2.0
- SQLite, which is in the public domain
- if it was linked by Zig, the runtime of that compiler: Copyright Zig contributors, MIT; and libunwind of the LLVM Project,
  Apache-2.0 WITH LLVM-exception"""

Crate = dict[str, Any]


def output_of(command: str) -> str:
    return subprocess.check_output(command.split(), cwd=PROJECT, encoding="utf-8")


def title(crate: Crate) -> str:
    return f"{crate['name']} v{crate['version']}"


def linked_crates() -> list[Crate]:
    # The metadata alone would also have the features and dependencies of the tests.
    tree = output_of("cargo tree --locked --package relais-node --edges normal --prefix none --color never")
    linked = {" ".join(line.split()[:2]) for line in tree.splitlines()}

    host = output_of("rustc --print host-tuple")
    metadata = json.loads(output_of(f"cargo metadata --locked --format-version 1 --filter-platform {host}"))
    return [crate for crate in metadata["packages"] if crate["source"] and title(crate) in linked]


def notices_of(crate: Crate) -> list[str]:
    """Also looks in subfolders, where a crate keeps the C libraries that it contains."""
    folder = Path(crate["manifest_path"]).parent
    notices = []
    for file in sorted(folder.rglob("*")):
        is_named_so = NOTICE_NAME.match(file.name) or file.parent.name.lower() == "licenses"
        if is_named_so and file.is_file() and file.suffix not in SOURCE_SUFFIXES:
            notices.append(file.read_text("utf-8", "replace").strip())
    return notices


def standard_notice(crate: Crate) -> str:
    """Some crates name their licence, but don't contain its text."""
    choices = re.split(" OR |/", crate["license"] or "")
    authors = ", ".join(crate["authors"]) or f"the authors of {crate['name']}"

    if "MIT" in choices:
        terms = (PROJECT / "LICENSE-MIT").read_text()
        return f"Copyright {authors}\n\n{terms[terms.index('Permission is') :]}"
    if "Apache-2.0" in choices:
        return f"Copyright {authors}\n\n{(PROJECT / 'LICENSE-APACHE').read_text()}"
    sys.exit(f"{title(crate)} has no text for its licence {crate['license']}; add one to {__file__}")


def main() -> None:
    users: defaultdict[str, set[str]] = defaultdict(set)
    users[(PROJECT / "deploy/debian/copyright").read_text()].add("Relais and its web page")
    for crate in linked_crates():
        for notice in notices_of(crate) or [standard_notice(crate)]:
            users[notice].add(f"{title(crate)} ({crate['license']})")

    print(INTRODUCTION)
    for notice, names in users.items():
        print("", "=" * 80, *sorted(names), "-" * 80, notice, sep="\n")


if __name__ == "__main__":
    main()
