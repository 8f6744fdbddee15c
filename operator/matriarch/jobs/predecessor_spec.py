"""The payload of the Jobs that search a store for earlier clusters of the same name. The field names are JSON keys."""

from __future__ import annotations

from typing import Literal

from matriarch.common.records import Record


class PredecessorTask(Record, kw_only=True):
    # list: find the candidates, without a key. search: also open their backups. record: write a Succession.
    # latest: find the method that restores the latest data of the one folder that a Restore names.
    action: Literal["list", "search", "record", "latest"]
    allow_unencrypted: bool = False  # latest
    requested: str | None = None  # spec.bootstrap.fromFolder
    database: str | None = None  # search: the application's database, which the backup should contain
    key_secret: str | None = None  # search: the name of the key's Secret, for messages; None if encryption is disabled
