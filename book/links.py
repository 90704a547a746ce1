"""Checks the links, anchors and images of the built book. URLs are not followed.

python3 book/links.py DIRECTORY

It reads the HTML, because mdBook and a git host need not derive the same anchor from a heading.
"""

import sys
from collections.abc import Iterator
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit


class Page(HTMLParser):
    def __init__(self, path: Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.links: set[str] = set()
        self.feed(path.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.anchors.add(value)
            elif value and name in ("href", "src") and tag != "base":
                self.links.add(value)


def problems(book: Path) -> Iterator[str]:
    pages = {path: Page(path) for path in sorted(book.rglob("*.html"))}
    if not pages:
        yield f"{book} has no pages"
    for path, page in pages.items():
        for link in sorted(page.links):
            url = urlsplit(link)
            if url.scheme:
                continue
            target = (path.parent / unquote(url.path)).resolve() if url.path else path
            if not (target.is_relative_to(book) and target.is_file()):
                yield f"{path.relative_to(book)} links to {link}, which is not in the book"
            elif url.fragment and not (target in pages and unquote(url.fragment) in pages[target].anchors):
                yield f"{path.relative_to(book)} links to {link}, but there is no such heading"


if __name__ == "__main__":
    if found := list(problems(Path(sys.argv[1]).resolve())):
        sys.exit("\n".join(f"error: {problem}" for problem in found))
