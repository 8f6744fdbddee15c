"""The stores of `matriarch serve`, as one backup or restore uses them."""

from __future__ import annotations

from matriarch.local.configuration import Settings
from matriarch.local.ownership.backups import Subject
from matriarch.local.sources import Sources
from matriarch.repository.crypto.keys import Kek
from matriarch.serve.operations import Operation


class ServedStores(Sources):
    backup_option = "backupId"

    def __init__(self, settings: Settings, operation: Operation) -> None:
        super().__init__(settings.stores, operation.stop, operation.tracker)
        self._settings = settings

    @property
    def keys(self) -> tuple[Kek, ...]:
        return self._settings.backups.keys

    @property
    def encrypts(self) -> bool:
        return self._settings.backups.encrypt

    @property
    def compresses(self) -> bool:
        return self._settings.backups.compress

    @property
    def project_subject(self) -> Subject:
        return self._settings.subject

    @property
    def are_configured(self) -> bool:
        return True

    def note(self, message: str) -> None:
        """The operation's final message names what was stored or restored."""

    def warn(self, *warnings: str) -> None:
        self.tracker.warnings += warnings
