"""The names that a restore in place gives to what it replaces."""

from __future__ import annotations

from matriarch.backup.postgresql.load.target import names_for


def test_long_names_that_begin_alike_stay_apart() -> None:
    names = ["ä" * 22 + end for end in ("", "x", "xy", "xz" * 9)]
    old = {names_for("id", name, index)[1] for index, name in enumerate(names)}
    assert len(old) == len(names)
    assert all(len(name.encode()) <= 63 for name in old)


def test_a_restore_that_an_older_version_began_finds_its_names() -> None:
    assert names_for("r", "shop", 0) == ("matriarch_restore_454349e422_0", "shop_before_454349e422")
