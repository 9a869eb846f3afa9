"""A preprocessor for mdBook that handles the manual's links into the source tree, which the site does not contain.

With RELAIS_SOURCE_URL, such as https://git.example.org/relais/blob/main, they lead there. Otherwise they become text.
"""

from __future__ import annotations

import json
import os
import posixpath
import re
import sys
from functools import partial
from typing import Any

RELATIVE_LINK = re.compile(r"\[(?P<text>[^][]+)\]\((?P<target>[^):#]+)(?P<anchor>#[^)]*)?\)")


def for_site(page: str, link: re.Match[str]) -> str:
    path = posixpath.normpath(posixpath.join("docs", posixpath.dirname(page), link["target"]))
    # mdBook shows the contents in its sidebar, and makes no page of them.
    if path.startswith("docs/") and path != "docs/SUMMARY.md":
        return link[0]

    if source_url := os.environ.get("RELAIS_SOURCE_URL"):
        return f"[{link['text']}]({source_url.rstrip('/')}/{path}{link['anchor'] or ''})"
    return f'<span title="{path}">{link["text"]}</span>'


def rewrite(items: list[Any]) -> None:
    for item in items:
        if isinstance(item, dict) and (chapter := item.get("Chapter")):
            chapter["content"] = RELATIVE_LINK.sub(partial(for_site, chapter["path"]), chapter["content"])
            rewrite(chapter["sub_items"])


def main() -> None:
    if sys.argv[1:2] == ["supports"]:
        return

    _context, book = json.load(sys.stdin)
    rewrite(book["items"])
    json.dump(book, sys.stdout)


if __name__ == "__main__":
    main()
