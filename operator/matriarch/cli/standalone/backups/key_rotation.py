"""List and rotate the encryption keys of a store."""

from __future__ import annotations

import asyncio
from pathlib import Path

from matriarch.backup.postgresql.wal_archive import key_rotation
from matriarch.backup.postgresql.wal_archive.key_rotation import DataKeyEntry
from matriarch.cli import terminal
from matriarch.cli.standalone.context import parse_store, read_keys
from matriarch.cli.terminal import Exit, note, show, show_json
from matriarch.repository.crypto.keys import Kek, PassphraseKey
from matriarch.repository.stores.factory import open_store


def show_keys(store: str, *, endpoint: str | None, as_json: bool) -> None:
    async def work() -> list[DataKeyEntry]:
        where = open_store(parse_store(store, endpoint))
        await asyncio.to_thread(where.check)
        return await asyncio.to_thread(lambda: list(key_rotation.list_data_keys(where)))

    found = terminal.run(work(), line=lambda: "reading headers")
    if as_json:
        show_json(
            [{"what": h.what, "dataKey": h.dek_id, "keys": list(h.keys), "error": h.error or None} for h in found]
        )
    else:
        show(terminal.table(("WHAT", "DATA KEY", "KEYS"), [(h.what, h.dek_id, ", ".join(h.keys)) for h in found]))
    damaged = [h for h in found if h.error]
    for holder in damaged:
        note(f"damaged: {holder.what}: {holder.error}")
    if damaged:
        raise SystemExit(Exit.DEGRADED)


def rotate(
    store: str, new_key: Path, *, endpoint: str | None, key_files: list[Path], retire: bool, as_json: bool
) -> None:
    count = 0

    def progress() -> None:
        nonlocal count
        count += 1

    async def work() -> tuple[Kek, list[DataKeyEntry]]:
        new = Kek.read(new_key)
        where = open_store(parse_store(store, endpoint))
        await asyncio.to_thread(where.check)
        old = () if retire else read_keys(key_files)
        return new, await asyncio.to_thread(key_rotation.rotate, where, old, new, progress, look=retire)

    new, found = terminal.run(work(), line=lambda: f"{count} data keys")
    left = [h for h in found if h.error]
    if as_json:
        show_json(
            {
                "newKey": new.label,
                "opened": [h.what for h in found if not h.error],
                "notOpened": [{"what": h.what, "keys": list(h.keys), "why": h.error} for h in left],
            }
        )
    else:
        name = "the new passphrase" if isinstance(new, PassphraseKey) else f"key {new.id}"
        show(f"Verified that {name} opens {len(found) - len(left)} of {len(found)} data keys.")
        for holder in left:
            note(
                f"the new key cannot decrypt {holder.what} (needs {' or '.join(holder.keys) or 'unknown'}): "
                f"{holder.error}"
            )
        if not left:
            note(
                "Once all writers use the new key, this store no longer needs the old key. The old key can still "
                "decrypt everything that it could before."
            )
    if left:
        raise SystemExit(Exit.DEGRADED)
