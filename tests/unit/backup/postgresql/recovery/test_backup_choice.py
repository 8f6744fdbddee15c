"""Why no physical backup can be chosen."""

from datetime import UTC, datetime, timedelta

import pytest

from matriarch.backup.postgresql.recovery.backup_choice import choose_backup
from matriarch.common.errors import Refused
from matriarch.decide.restore.pitr import LATEST, Archive, Target
from matriarch.repository.crypto.keys import Kek
from tests.unit.support.predecessors import History
from tests.unit.support.stored_backups import KEY

LONG_AGO = Target("time", (datetime.now(UTC) - timedelta(days=9)).isoformat())


@pytest.mark.parametrize(
    ("keys", "target", "reason"),
    [((Kek.generate(),), LATEST, "WrongKey"), ((), LATEST, "KeyMissing"), ((KEY,), LONG_AGO, "TargetTooEarly")],
)
def test_refusal_names_the_key_if_that_is_the_cause(tmp_path, keys, target, reason):
    history = History(tmp_path)
    history.back_up(1, "a", age_days=1)
    with pytest.raises(Refused) as refusal:
        choose_backup(history.folder(1, "a"), keys, target, lambda _: Archive(histories={}, segments={}))
    assert refusal.value.reason == reason
