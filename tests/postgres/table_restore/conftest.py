"""Table restores share their servers and tools with the tests of backups."""

from __future__ import annotations

from tests.postgres.archive.conftest import place
from tests.postgres.backup.conftest import s3server, short_folder, source, target, target_server, tools

__all__ = ["place", "s3server", "short_folder", "source", "target", "target_server", "tools"]
