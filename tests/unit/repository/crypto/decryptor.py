"""The location of the standalone decryptor."""

from __future__ import annotations

from dev.host import PROJECT

SCRIPT = PROJECT / "docs" / "recovery" / "matriarch-decrypt.py"
