"""Test the names that an in-place restore gives to the databases that it replaces."""

from __future__ import annotations

from matriarch.backup.postgresql.load.target import names_for


def test_long_names_with_common_prefix_stay_distinct() -> None:
    names = ["ä" * 22 + end for end in ("", "x", "xy", "xz" * 9)]
    old = {names_for("id", name, index)[1] for index, name in enumerate(names)}
    assert len(old) == len(names)
    assert all(len(name.encode()) <= 63 for name in old)


def test_names_match_those_of_older_versions() -> None:
    assert names_for("r", "shop", 0) == ("matriarch_restore_454349e422_0", "shop_before_454349e422")
