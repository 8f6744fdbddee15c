"""Backups on a machine whose clock differs from the store's."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.repository.spec import LocalStore
from matriarch.repository.stores.local import LocalDirectory
from tests.postgres.backup.bed import Postgres, make_backup
from tests.postgres.backup.physbed import physical_backup


class SkewedStore(LocalDirectory):
    """A store whose clock is offset by `skew`."""

    skew = timedelta()

    def now(self) -> datetime:
        return datetime.now(UTC) + self.skew


@pytest.mark.parametrize("back_up", [make_backup, physical_backup])
def test_small_clock_skew_warns_and_large_skew_is_refused(source: Postgres, tmp_path: Path, back_up: Any) -> None:
    store = SkewedStore(LocalStore(path=str(tmp_path)))
    for minutes in (-16, 16):
        store.skew = timedelta(minutes=minutes)
        with pytest.raises(Refused, match="clock of this machine") as error:
            back_up(store, source)
        assert error.value.reason == Reason.CLOCK_SKEWED
        assert list(tmp_path.iterdir()) == []
    for minutes, warned in ((-14, True), (6, True), (4, False)):
        store.skew = timedelta(minutes=minutes)
        assert any("clock of this machine" in w for w in back_up(store, source).body.warnings) == warned
