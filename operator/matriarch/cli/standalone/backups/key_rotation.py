"""List and rotate the encryption keys of a store."""

from __future__ import annotations

import asyncio
from pathlib import Path

from matriarch.backup.postgresql.wal_archive import key_rotation
from matriarch.cli import terminal
from matriarch.cli.options import StoreOptions
from matriarch.cli.standalone.context import StoreAccess
from matriarch.cli.terminal import Exit, note, show, show_json
from matriarch.repository.crypto.keys import Kek, PassphraseKey


def show_keys(options: StoreOptions) -> None:
    access = StoreAccess(options)
    stores = access.call(access.open_generations, "inspecting the store")
    data_keys = access.call(
        lambda: [key for store in stores for key in key_rotation.list_data_keys(store)], "reading headers"
    )
    if options.as_json:
        show_json(
            [{"what": h.what, "dataKey": h.dek_id, "keys": list(h.keys), "error": h.error or None} for h in data_keys]
        )
    else:
        show(terminal.table(("WHAT", "DATA KEY", "KEYS"), [(h.what, h.dek_id, ", ".join(h.keys)) for h in data_keys]))
    damaged = [h for h in data_keys if h.error]
    for entry in damaged:
        note(f"damaged: {entry.what}: {entry.error}")
    if damaged:
        raise SystemExit(Exit.DEGRADED)


def rotate(options: StoreOptions, new_key: Path, *, retire: bool) -> None:
    new = Kek.read(new_key)
    access = StoreAccess(options)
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
    left = [h for h in entries if h.error]
    if options.as_json:
        show_json(
            {
                "newKey": new.label,
                "opened": [h.what for h in entries if not h.error],
                "notOpened": [{"what": h.what, "keys": list(h.keys), "why": h.error} for h in left],
            }
        )
    else:
        name = "the new passphrase" if isinstance(new, PassphraseKey) else f"key {new.id}"
        show(f"Verified that {name} opens {len(entries) - len(left)} of {len(entries)} data keys.")
        for entry in left:
            note(
                f"the new key cannot decrypt {entry.what} (needs {' or '.join(entry.keys) or 'unknown'}): {entry.error}"
            )
        if not left:
            note(
                "Once all writers use the new key, this store no longer needs the old key. The old key can still "
                "decrypt everything that it could before."
            )
    if left:
        raise SystemExit(Exit.DEGRADED)
