"""The checker counts only if it catches a fault of each law."""

from __future__ import annotations

import shutil
from dataclasses import dataclass

import pytest

from dev.host import PROJECT
from tests.compat.release import Checkout
from tests.histories.history import History
from tests.histories.play import play
from tests.histories.world import Law


@dataclass(frozen=True)
class Fault:
    law: Law
    file: str
    sound: str
    faulty: str
    history: str


FAULTS = {
    "latest ignores the change sets": Fault(
        Law.STATED_IS_RESTORABLE,
        "local/restore/sqlite.py",
        "if state.change_sets else backup",
        "if False else backup",
        "sqlite folder 7d: write 50",
    ),
    "REST ignores the change sets": Fault(
        Law.ONE_CHOICE,
        "serve/restore.py",
        "await sqlite.choose(self._sources, self._request)",
        "sqlite.Source((chosen := await sqlite.choose(self._sources, self._request)).store, chosen.opened)",
        "sqlite folder 7d: write 50",
    ),
    "retention keeps only a day": Fault(
        Law.WINDOW_STAYS,
        "settings/backup.py",
        "return Retention(\n        days=days,\n        window_days=days,",
        "return Retention(days=1,",
        "sqlite folder 7d: days 1; write 50; write 50; days 1; days 1",
    ),
    "damage is not recorded": Fault(
        Law.KNOWN_DAMAGE_COUNTS,
        "repository/page_damage.py",
        "store.put(_key(chain.folder), canonical(record))",
        "pass",
        "sqlite folder 7d: damage corrupt changes 0 folder verify",
    ),
    "a loss is not reported": Fault(
        Law.PROTECTION_REPAIRS_ITSELF,
        "local/health/lost_backups.py",
        "message := describe_losses(address(spec), store.losses)",
        "message := None",
        "sqlite folder 7d: damage delete everything 0 folder wait",
    ),
}


@pytest.mark.parametrize("fault", FAULTS.values(), ids=FAULTS)
def test_the_checker_catches_it(fault, tmp_path):
    checkout = Checkout(tmp_path)
    shutil.copytree(PROJECT / "operator" / "matriarch", checkout.package)
    shutil.copy(PROJECT / "pyproject.toml", tmp_path)
    file = checkout.package / fault.file
    source = file.read_text()
    assert source.count(fault.sound) == 1
    file.write_text(source.replace(fault.sound, fault.faulty))

    result = play(History.parse(fault.history), checkout, lambda violation: violation.law == fault.law)

    print(result.log, *result.violations, sep="\n")
    assert fault.law in {violation.law for violation in result.violations}
