"""Prepares the manual for mdBook. Runs in the root of the checkout.

python3 book/stage.py DIRECTORY

The pages are written for a git host, and keep their paths in the book. This adds what mdBook needs besides: a table of
contents, which follows the manual's index, and a web page for each source file or directory that a page links to.
"""

import html
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path

FRONT_PAGE = Path("README.md")
INDEX = Path("docs/README.md")
IMAGES = {".png", ".svg"}
# Code comes first, so that nothing within it counts as a link. A link with a colon is a URL.
CODE_OR_LINK = re.compile(r"(`+).*?\1|(?<=\]\()(?P<path>[^):#]+)(?=[)#])", re.DOTALL)
SOURCE_PAGE = """<!DOCTYPE html>
<meta charset="utf-8">
<meta name="color-scheme" content="light dark">
<title>{title}</title>
<h1>{title}</h1>
<pre>{body}</pre>
"""


def read(path: Path) -> str:
    return path.read_text(encoding="utf-8", errors="replace")


def resolve(page: Path, link: str) -> Path:
    """Returns a link's target, relative to the root of the checkout."""
    target = Path(os.path.relpath(page.parent / link))
    if ".." in target.parts or not target.exists():
        sys.exit(f"error: {page} links to {link}, which is not in the checkout")
    return target


def listed_pages(index: Path, text: str) -> list[Path]:
    """Returns the pages that a part of an index links to."""
    targets = (resolve(index, match["path"]) for match in CODE_OR_LINK.finditer(text) if match["path"])
    return [target for target in targets if target.suffix == ".md"]


class Book:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        # Maps each page's path in the checkout to its path in the book.
        self.pages: dict[Path, Path] = {}

    def write(self, path: Path, content: bytes) -> Path:
        (self.directory / path).parent.mkdir(parents=True, exist_ok=True)
        (self.directory / path).write_bytes(content)
        return path

    def add_chapters(self, pages: list[Path], indent: str = "") -> Iterator[str]:
        """Adds the pages that are new, and yields their lines of the table of contents."""
        for page in pages:
            if page in self.pages:
                continue
            is_index = page.name == "README.md"
            self.pages[page] = page.with_name("index.md") if is_index else page
            title = re.search(r"^# (.+)", read(page), re.MULTILINE)
            if not title:
                sys.exit(f"error: {page} has no title")
            yield f"{indent}- [{title[1]}]({self.pages[page]})"
            if is_index and page not in (FRONT_PAGE, INDEX):
                children = [child for child in listed_pages(page, read(page)) if child.parent == page.parent]
                yield from self.add_chapters(children, indent + "  ")

    def write_contents(self) -> None:
        """Makes a part of each section of the index. The pages beside the index come before all parts."""
        introduction, *sections = read(INDEX).split("\n## ")
        opening = [page for page in listed_pages(INDEX, introduction) if page.parent == INDEX.parent]
        lines = ["# Summary", *self.add_chapters([FRONT_PAGE, INDEX, *opening])]
        for section in sections:
            lines += [f"# {section.splitlines()[0]}", *self.add_chapters(listed_pages(INDEX, section))]
        if unlisted := set(INDEX.parent.rglob("*.md")) - self.pages.keys():
            sys.exit("\n".join(f"error: {page} is not in the book; list it in {INDEX}" for page in sorted(unlisted)))
        self.write(Path("SUMMARY.md"), "\n".join(lines).encode())

    def write_source(self, source: Path) -> Path:
        """Shows a file or a directory as HTML, because a browser would download the one and may not list the other."""
        if source.is_dir():
            path = source / "index.html"
            links = ((self.write_source(entry).relative_to(source), entry.name) for entry in sorted(source.iterdir()))
            body = "\n".join(f'<a href="{link}">{html.escape(name)}</a>' for link, name in links)
        else:
            # mdBook takes any link that contains ".md" for a link to a chapter.
            path = source.with_name(source.name.removesuffix(".md") + ".html")
            body = html.escape(read(source))
        return self.write(path, SOURCE_PAGE.format(title=html.escape(str(source)), body=body).encode())

    def include(self, target: Path) -> Path:
        """Makes a link's target part of the book, and returns its path there."""
        if target in self.pages:
            return self.pages[target]
        if target.suffix in IMAGES:
            return self.write(target, target.read_bytes())
        return self.write_source(target)

    def write_page(self, page: Path) -> None:
        def rewrite(match: re.Match[str]) -> str:
            if not match["path"]:
                return match[0]
            return os.path.relpath(self.include(resolve(page, match["path"])), page.parent)

        self.write(self.pages[page], CODE_OR_LINK.sub(rewrite, read(page)).encode())


def main(directory: Path) -> None:
    book = Book(directory)
    book.write_contents()
    for page in book.pages:
        book.write_page(page)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
