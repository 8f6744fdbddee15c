"""List and rotate the encryption keys of a store."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path

from matriarch.backup.postgresql.wal_archive import key_rotation
from matriarch.cli import terminal
from matriarch.cli.options import StoreOptions
from matriarch.cli.standalone.context import StoreAccess
from matriarch.cli.terminal import Exit, show, show_json
from matriarch.common.console import note
from matriarch.repository.crypto.keys import Kek, PassphraseKey
from matriarch.repository.spec import StoreSpec
from matriarch.settings.stores import address


def show_keys(options: StoreOptions) -> None:
    specs = StoreAccess(options).specs
    data_keys = []
    for spec in specs:
        found = _read_data_keys(options, spec)
        data_keys += [replace(key, what=f"{address(spec)}: {key.what}") for key in found] if specs[1:] else found
    if options.as_json:
        show_json(
            [
                {
                    "what": data_key.what,
                    "dataKey": data_key.dek_id,
                    "keys": list(data_key.keys),
                    "error": data_key.error or None,
                }
                for data_key in data_keys
            ]
        )
    else:
        show(
            terminal.table(
                ("WHAT", "DATA KEY", "KEYS"),
                [(data_key.what, data_key.dek_id, ", ".join(data_key.keys)) for data_key in data_keys],
            )
        )
    damaged = [data_key for data_key in data_keys if data_key.error]
    for entry in damaged:
        note(f"damaged: {entry.what}: {entry.error}")
    if damaged:
        raise SystemExit(Exit.DEGRADED)


def _read_data_keys(options: StoreOptions, spec: StoreSpec) -> list[key_rotation.DataKeyEntry]:
    access = StoreAccess(options)
    access.spec = spec
    stores = access.call(access.open_generations, "inspecting the store")
    return access.call(
        lambda: [key for store in stores for key in key_rotation.list_data_keys(store)], "reading headers"
    )


def rotate(options: StoreOptions, new_key: Path, *, retire: bool) -> None:
    new = Kek.read(new_key)
    StoreAccess(options).in_each_store(
        lambda access: _rotate_store(access, new, retire=retire, as_json=options.as_json)
    )


def _rotate_store(access: StoreAccess, new: Kek, *, retire: bool, as_json: bool) -> None:
    count = 0

    def progress() -> None:
        nonlocal count
        count += 1

    entries = []
    for store in access.call(access.open_generations, "inspecting the store"):
        work = asyncio.to_thread(
            key_rotation.rotate, store, () if retire else access.keys, new, progress, check_only=retire
        )
        entries += terminal.run(work, line=lambda: f"{count} data keys")
    unopened = [entry for entry in entries if entry.error]
    if as_json:
        show_json(
            {
                "newKey": new.label,
                "opened": [entry.what for entry in entries if not entry.error],
                "notOpened": [{"what": entry.what, "keys": list(entry.keys), "why": entry.error} for entry in unopened],
            }
        )
    else:
        name = "the new passphrase" if isinstance(new, PassphraseKey) else f"key {new.id}"
        show(f"Verified that {name} opens {len(entries) - len(unopened)} of {len(entries)} data keys.")
        for entry in unopened:
            needed_keys = " or ".join(entry.keys) or "unknown"
            note(f"the new key cannot decrypt {entry.what} (needs {needed_keys}): {entry.error}")
        if not unopened:
            note(
                "Once all writers use the new key, this store no longer needs the old key. The old key can still "
                "decrypt everything that it could before."
            )
    if unopened:
        raise SystemExit(Exit.DEGRADED)
