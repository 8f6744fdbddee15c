"""An image's tag depends on exactly its inputs."""

from __future__ import annotations

import random
import shutil
from typing import TYPE_CHECKING

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dev.containers import images
from dev.machine.hostconfig import Archives, archives_in, debian_archives

if TYPE_CHECKING:
    from pathlib import Path

PARTS = st.lists(st.tuples(st.text(max_size=5), st.binary(max_size=5)), max_size=5)


@given(PARTS, st.randoms())
def test_digest_is_independent_of_order(parts: list[tuple[str, bytes]], chance: random.Random) -> None:
    shuffled = list(parts)
    chance.shuffle(shuffled)
    assert images.digest(parts) == images.digest(shuffled)


def test_digest_separates_names_from_contents() -> None:
    variants = [[("a", b"bc")], [("ab", b"c")], [("a", b""), ("b", b"c")], [("a", b"b"), ("c", b"")], []]
    assert len({images.digest(v) for v in variants}) == len(variants)


@pytest.fixture
def copy(tmp_path: Path) -> images.Recipe:
    return images.RECIPES["postgres"].copied_to(tmp_path / "copy")


def test_copied_sources_give_the_same_tag(copy: images.Recipe) -> None:
    second_copy = copy.copied_to(copy.root.with_name("again"))
    assert images.image_tag(copy, "base") == images.image_tag(second_copy, "base")


def test_every_input_changes_the_tag(copy: images.Recipe) -> None:
    def tags() -> tuple[str, str]:
        return images.runtime_tag(copy, "base"), images.image_tag(copy, "base")

    runtime, image = tags()
    assert images.image_tag(copy, "other base") != image
    (copy.package / "more.py").write_text("x = 1\n")
    assert tags()[0] == runtime
    changed = tags()[1]
    assert changed != image
    (copy.package / "more.py").rename(copy.package / "renamed.py")
    assert tags()[1] not in {image, changed}
    (copy.package / "renamed.py").unlink()
    assert tags() == (runtime, image)
    library = copy.folder / "matriarch_syncwait.c"
    source = library.read_bytes()
    library.write_bytes(source + b"/* changed */")
    assert tags()[0] != runtime
    library.write_bytes(source)
    copy.requirements.write_text("x==1\n")
    assert tags()[0] != runtime
    assert tags()[1] != image


def test_the_packages_c_source_changes_the_runtime_tag(copy: images.Recipe) -> None:
    before = images.runtime_tag(copy, "base")
    (source,) = copy.package.rglob("native.c")
    source.write_text("/* changed */")
    assert images.runtime_tag(copy, "base") != before


def test_both_containerfiles_begin_with_the_same_stages() -> None:
    texts = [recipe.containerfile.read_text() for recipe in images.RECIPES.values()]
    postgres, operator = (text[text.index("\nFROM ") : text.index("AS dependencies")] for text in texts)
    assert postgres == operator


def test_bytecode_does_not_change_the_tag(copy: images.Recipe) -> None:
    before = images.image_tag(copy, "base")
    (copy.package / "__pycache__").mkdir()
    (copy.package / "__pycache__" / "x.pyc").write_bytes(b"x")
    assert images.image_tag(copy, "base") == before


def test_copy_contains_only_image_inputs(copy: images.Recipe) -> None:
    (copy.root / "copy-of").mkdir()
    shutil.rmtree(copy.root / "copy-of")
    assert {p.name for p in copy.root.iterdir()} == {"images", "requirements", "operator"}


MAIN = "http://archive.example.org/debian"
SECURITY = "http://archive.example.org/debian-security"
KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
VENDOR = "https://download.example.com/tool/debian"


def stanza(uri: str, suites: str, keyring: str = KEYRING) -> str:
    return f"Types: deb\n# a comment\nURIs: {uri}\nSuites: {suites}\nComponents: main\nSigned-By: {keyring}\n"


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("deb http://example.debian.org/debian trixie main\n", Archives("http://example.debian.org/debian")),
        (f"deb [arch=amd64 signed-by={KEYRING}] {MAIN}/ trixie main # mirror", Archives(MAIN)),
        (f"{stanza(MAIN, 'trixie trixie-updates')}\n{stanza(SECURITY, 'trixie-security')}", Archives(MAIN, SECURITY)),
        (stanza(SECURITY, "trixie-security"), Archives(None, SECURITY)),
        (f"{stanza(VENDOR, 'trixie', '/etc/apt/keyrings/tool.asc')}\n{stanza(MAIN, 'trixie')}", Archives(MAIN)),
        (f"deb [arch=amd64] {VENDOR} noble contrib\n", Archives()),
        (f"deb {VENDOR} trixie main\ndeb {VENDOR}-security trixie-security main\n", Archives()),
        (stanza(f"{MAIN}-debug", "trixie-debug"), Archives()),
        (stanza(MAIN, "trixie") + "Enabled: no\n", Archives()),
        (stanza("file:/srv/debian", "trixie"), Archives()),
        ("# deb http://example.debian.org/debian trixie main\n", Archives()),
        ("", Archives()),
    ],
)
def test_only_debians_archives_are_found_in_apts_sources(text: str, expected: Archives, tmp_path: Path) -> None:
    (tmp_path / "sources.list.d").mkdir()
    (tmp_path / "sources.list.d" / "a.list.save").write_text("deb http://example.debian.org/debian trixie main\n")
    (tmp_path / "sources.list.d" / "debian.sources").write_text(text)
    assert debian_archives(tmp_path) == expected


def test_a_mirror_counts_once_apt_has_verified_its_origin() -> None:
    text = f"deb {VENDOR} trixie main\ndeb {MAIN}/ trixie main\n"
    assert archives_in(text) == Archives()
    assert archives_in(text, verified={MAIN}) == Archives(MAIN)


def test_archives_are_found_in_lists_of_mirrors(tmp_path: Path) -> None:
    for name, uri in (("debian", f"# one a line\n\n{MAIN}/\tpriority:1\n"), ("debian-security", f"{SECURITY}\n")):
        (tmp_path / f"{name}.list").write_text(uri)
    main = stanza(f"mirror+file://{tmp_path}/debian.list", "trixie")
    security = stanza(f"mirror+file:{tmp_path}/debian-security.list", "trixie-security")
    assert archives_in(f"{main}\n{security}") == Archives(MAIN, SECURITY)
    assert archives_in(stanza("mirror+file:///nowhere/debian.list", "trixie")) == Archives()


def test_images_get_security_updates() -> None:
    assert Archives(MAIN, SECURITY).sources("trixie").splitlines() == [
        f"deb {MAIN} trixie main",
        f"deb {MAIN} trixie-updates main",
        f"deb {SECURITY} trixie-security main",
    ]
    assert Archives().sources("trixie") == ""
