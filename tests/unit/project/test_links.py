"""Links in Markdown files, and paths of the manual that other files cite, lead to something that exists."""

from __future__ import annotations

import os
import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import unquote

import pytest

from dev.generate.navigation import read_index
from dev.generate.redirects import REDIRECTS, on_post_build
from dev.host import PROJECT
from dev.testing.areas import list_files

SOURCE_SUFFIXES = {".c", ".json", ".lua", ".md", ".pml", ".py", ".sh", ".toml", ".tpl", ".txt", ".yaml", ".yml", ""}
# These name pages of an earlier release, or pages that are missing on purpose.
NOT_CHECKED = ("tests/compat/", "tests/fuzz/", "tests/unit/project/test_links.py")

FENCED_CODE = re.compile(r"^ *```.*?^ *```", re.MULTILINE | re.DOTALL)
CODE_SPAN = re.compile(r"`[^`]*`")
LINK = re.compile(r"\]\(([^)\s]+)[^)]*\)|^\[[^\]]+\]: +(\S+)", re.MULTILINE)
HEADING = re.compile(r"^#+ +(.+)", re.MULTILINE)
CITED_PAGE = re.compile(r"(?<![\w/.-])docs/[\w/-]+\.md(?:#[\w-]+)?")


def anchors(page: Path) -> set[str]:
    """Return the anchors of a page's headings, as GitHub derives them."""
    found = set()
    occurrences: Counter[str] = Counter()
    prose = FENCED_CODE.sub("", page.read_text(encoding="utf-8"))
    for heading in HEADING.findall(prose):
        text = re.sub(r"\]\([^)]*\)", "", heading).strip().lower()
        anchor = re.sub(r"[^\w -]", "", text).replace(" ", "-")
        found.add(f"{anchor}-{occurrences[anchor]}" if occurrences[anchor] else anchor)
        occurrences[anchor] += 1
    return found


def exists(path: Path, anchor: str) -> bool:
    return path.exists() and (not anchor or path.suffix != ".md" or anchor in anchors(path))


def broken_references(project: Path, name: str) -> Iterator[str]:
    """Yield the links and cited pages in one file that lead nowhere."""
    file = project / name
    text = file.read_text(encoding="utf-8", errors="replace")
    for cited in CITED_PAGE.findall(text):
        path, _, anchor = cited.partition("#")
        if not exists(project / path, anchor):
            yield cited
    if file.suffix != ".md":
        return
    for inline, defined in LINK.findall(CODE_SPAN.sub("", FENCED_CODE.sub("", text))):
        link = inline or defined
        if re.match(r"[a-z]+:", link):
            continue
        path, _, anchor = unquote(link).partition("#")
        target = Path(os.path.normpath(file.parent / path)) if path else file
        # The site contains only docs/, so a page there cannot link to anything outside.
        leaves_site = name.startswith("docs/") and not target.is_relative_to(project / "docs")
        if leaves_site or not exists(target, anchor):
            yield link


def test_no_link_or_cited_page_is_broken() -> None:
    names = [
        name
        for name in list_files()
        if name.endswith(".md") or (Path(name).suffix in SOURCE_SUFFIXES and not name.startswith(NOT_CHECKED))
    ]
    assert {"README.md", "docs/diagnose/alerts.md", "manifests/monitoring/backups.yaml"} <= set(names)
    assert [f"{name}: {link}" for name in names for link in broken_references(PROJECT, name)] == []


def test_the_index_lists_every_page_but_the_runbooks() -> None:
    index = read_index((PROJECT / "docs" / "README.md").read_text(encoding="utf-8"))
    listed = {"README.md", *(path for pages in index.values() for path in pages.values())}
    pages = {page.relative_to(PROJECT / "docs").as_posix() for page in (PROJECT / "docs").rglob("*.md")}
    assert listed == {page for page in pages if not page.startswith("runbooks/")}


@pytest.mark.parametrize("page", sorted(REDIRECTS))
def test_a_path_that_a_release_prints_leads_to_its_guide(page: str, tmp_path: Path) -> None:
    path, _, anchor = REDIRECTS[page].partition("#")
    assert exists(PROJECT / "docs" / path, anchor)

    on_post_build(SimpleNamespace(site_dir=tmp_path))
    redirect = (tmp_path / page.removesuffix(".md") / "index.html").read_text()
    assert f'href="../{path.removesuffix(".md")}/' in redirect


@pytest.mark.parametrize(
    ("name", "text", "broken"),
    [
        ("docs/a.md", "[x](b.md) [x](b.md#the-wal_level-setting) [x](b.md#limits-1) [x](https://example.org/c.md)", []),
        ("docs/a.md", "# Top\n[x](#top) `[x](c.md)`\n```\n[x](c.md)\n```\n", []),
        ("docs/a.md", "[x](c.md) [`x`](b.md#comment) ![x](c.svg)", ["c.md", "b.md#comment", "c.svg"]),
        ("docs/a.md", "[x]: c.md", ["c.md"]),
        ("docs/a.md", "[x](../LICENSE)", ["../LICENSE"]),
        ("README.md", "[x](LICENSE) [x](#top)", ["#top"]),
        ("code.py", "# See docs/b.md, docs/c.md and docs/b.md#top.", ["docs/c.md", "docs/b.md#top"]),
    ],
)
def test_broken_references_are_found(tmp_path: Path, name: str, text: str, broken: list[str]) -> None:
    (tmp_path / "docs").mkdir()
    (tmp_path / "docs/b.md").write_text("# The `wal_level` setting\n## Limits\n```\n# comment\n```\n## Limits\n")
    (tmp_path / "LICENSE").touch()
    (tmp_path / name).write_text(text)
    assert list(broken_references(tmp_path, name)) == broken
