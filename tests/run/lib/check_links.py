"""usage: check_links.py DIRECTORY

Fails unless each link of the HTML pages leads to a file of the directory, and to its anchor. Only a link that the
reader clicks may leave the directory: the book must work without a network.
"""

import sys
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit


class Page(HTMLParser):
    def __init__(self, path: Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.links: list[str] = []
        self.feed(path.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value is None:
                continue
            if name == "id":
                self.anchors.add(value)
            leads_to_other_site = tag == "a" and "://" in value
            if name in ("href", "src") and tag != "base" and not leads_to_other_site:
                self.links.append(value)


def leads_somewhere(link: str, source: Path, book: Path, pages: dict[Path, Page]) -> bool:
    parts = urlsplit(link)
    if parts.netloc:
        return False
    target = (source.parent / unquote(parts.path)).resolve() if parts.path else source
    if not target.is_relative_to(book) or not target.is_file():
        return False
    if not parts.fragment:
        return True
    return target in pages and unquote(parts.fragment) in pages[target].anchors


def main() -> None:
    book = Path(sys.argv[1]).resolve()
    pages = {path: Page(path) for path in sorted(book.rglob("*.html"))}
    if book / "index.html" not in pages:
        sys.exit(f"{book} has no index.html")

    links = [(path, link) for path, page in pages.items() for link in page.links]
    broken = [(path, link) for path, link in links if not leads_somewhere(link, path, book, pages)]
    faults = [f"{path.relative_to(book)}: {link} leads nowhere" for path, link in broken]
    for path, page in pages.items():
        # A browser makes a global variable of each anchor. mdBook's libraries take this one for a sign of Node.js.
        if "exports" in page.anchors:
            faults.append(f"{path.relative_to(book)}: the heading 'Exports' breaks the search; add a word to it")
    if faults:
        sys.exit("\n".join(faults))
    print(f"checked {len(links)} links of {len(pages)} pages")


if __name__ == "__main__":
    main()
