#!/usr/bin/env python3
"""Usage: docs.py MDBOOK DIR

Builds the manual into DIR/site, and fails on mdBook's warnings and on broken links within the site.

mdBook reads one directory, but pages also link to files outside docs/. So the pages and the files that they link to
are copied to DIR/src in the layout of the repository, where the same relative links work.
"""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

REPOSITORY = Path(__file__).resolve().parents[1]
SUMMARY = REPOSITORY / "docs/SUMMARY.md"
# The path of a Markdown link, without its anchor.
LINK = re.compile(r"(?<=]\()[^)#\s]+")


def linked_files(page: Path) -> set[Path]:
    paths = ((page.parent / link).resolve() for link in LINK.findall(page.read_text(encoding="utf-8")))
    return {path for path in paths if path.is_file()}


def stage(source: Path) -> None:
    if source.exists():
        shutil.rmtree(source)
    pages = linked_files(SUMMARY)
    for path in pages.union(*map(linked_files, pages)):
        copy = source / path.relative_to(REPOSITORY)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(path, copy)
    summary = LINK.sub(lambda link: os.path.normpath(f"docs/{link[0]}"), SUMMARY.read_text(encoding="utf-8"))
    (source / "SUMMARY.md").write_text(summary, encoding="utf-8")


class Page(HTMLParser):
    def __init__(self, path: Path) -> None:
        super().__init__()
        self.anchors: set[str | None] = set()
        self.links: list[str] = []
        self.feed(path.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        attributes = dict(attrs)
        self.anchors.add(attributes.get("id"))
        if tag in ("a", "img"):
            self.links.append(attributes.get("href") or attributes.get("src") or "")


def broken_links(site: Path) -> Iterator[str]:
    pages = {path: Page(path) for path in sorted(site.rglob("*.html"))}
    for path, page in pages.items():
        for link in page.links:
            url = urlsplit(unquote(link))
            if url.scheme:
                continue
            target = (path.parent / url.path).resolve() if url.path else path
            lacks_anchor = url.fragment and target in pages and url.fragment not in pages[target].anchors
            if lacks_anchor or not target.is_file():
                yield f"{path.relative_to(site)} links to {link}, which is not in the site"


def main(mdbook: str, directory: Path) -> None:
    stage(directory / "src")
    shutil.copyfile(REPOSITORY / "docs/book.toml", directory / "book.toml")
    environment = {**os.environ, "MDBOOK_LOG": "warn"}
    build = subprocess.run([mdbook, "build", directory], env=environment, stderr=subprocess.PIPE, text=True, check=False)
    if build.returncode:
        sys.exit(build.stderr)
    if problems := [*build.stderr.splitlines(), *broken_links(directory / "site")]:
        sys.exit("\n".join(problems))
    print(f"The manual is at {(directory / 'site/index.html').as_uri()}")


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]).resolve())
