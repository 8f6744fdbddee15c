"""Decide whether the changelog permits the removal of a public name."""

from __future__ import annotations

import re
from collections.abc import Set

_STEPS = re.compile(r"^### Upgrade steps\n(.*?)(?=^###? |\Z)", re.MULTILINE | re.DOTALL)
_CODE_SPAN = re.compile(r"`([^`]+)`")


def names_in_upgrade_steps(changelog: str, since: str) -> set[str]:
    """Return the code spans of the upgrade steps that came after the release `since`.

    Their section is found by its position, because its heading loses "(unreleased)" in the commit that is released.
    """
    released = re.search(rf"^## {re.escape(since)}$", changelog, re.MULTILINE)
    assert released, f"CHANGELOG.md lacks the heading `## {since}`"
    steps = "".join(_STEPS.findall(changelog[: released.start()]))
    return {" ".join(span.split()) for span in _CODE_SPAN.findall(steps)}


def unannounced_removals(released: Set[str], present: Set[str], names: Set[str]) -> list[str]:
    """Return the items that are gone although no upgrade step names them.

    A name covers the items that contain it, as a command covers its flags. It counts only if no remaining item
    contains it, because a step also mentions what to use instead.
    """
    removed = released - present
    for name in names:
        whole_name = re.compile(rf"(?<![\w-]){re.escape(name)}(?![\w-])")
        if not any(whole_name.search(item) for item in present):
            removed = {item for item in removed if not whole_name.search(item)}
    return sorted(removed)
