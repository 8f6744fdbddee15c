"""`matriarch keys`: list, rotate and generate keys, and write a disaster recovery bundle."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Annotated

import typer

from matriarch.cli.options import CatalogOptions, Endpoint, Json, KeyFile, Store, StoreOptions
from matriarch.cli.terminal import usage
from matriarch.cli.tree import App
from matriarch.settings.store_syntax import STORE_URL_HELP

keys_app = App("Manage the encryption keys of backups and archived WAL.")


@keys_app.command("list")
def keys_list(store: Store = None, endpoint: Endpoint = None, output: Json = "text") -> None:
    """List the keys that decrypt each backup and the WAL archive.

    Shows the key IDs for each backup and for each data key of the archive.
    """
    from matriarch.cli.standalone.backups import key_rotation

    key_rotation.show_keys(StoreOptions(store=store, endpoint=endpoint, output=output))


@keys_app.command("rotate")
def keys_rotate(
    options: CatalogOptions,
    new_key: Annotated[Path, typer.Option("--new-key", help="File with the new key.")],
    retire: Annotated[bool, typer.Option("--dry-run", help="Only report what still needs another key.")] = False,
) -> None:
    """Let a new key decrypt everything that the old key can.

    In a project, it uses the project's key and stores. Otherwise give --store, and the old key with --key-file. No
    backup is rewritten, and the command is safe to repeat.
    """
    from matriarch.cli.standalone.backups import key_rotation

    key_rotation.rotate(options, new_key, retire=retire)


@keys_app.command("make")
def keys_make(
    private: Annotated[Path, typer.Option("--private", help="File to create for the private key.")],
    public: Annotated[Path, typer.Option("--public", help="File to create for the public key.")],
) -> None:
    """Generate a public and a private key.

    Backups are encrypted with the public key. Only the private key can decrypt them.
    """
    from matriarch.cli.commands.backups import bundle

    bundle.make_pair(private, public)


@keys_app.command("bundle")
def keys_bundle(
    out: Annotated[Path, typer.Argument(help="File to create.", show_default=False)],
    store: Annotated[
        str | None,
        typer.Option(
            "--store", help=f"One cluster's {STORE_URL_HELP}, or directory. Defaults to the project's bucket."
        ),
    ] = None,
    endpoint: Endpoint = None,
    key_file: KeyFile = None,
    recipient: Annotated[
        Path | None, typer.Option("--for", help="Encrypt with this public key file instead of a passphrase.")
    ] = None,
) -> None:
    """Write a disaster recovery bundle.

    The bundle is one file with the encrypted key, the store's address, a list of its backups, and what is needed to
    restore without Matriarch. The passphrase is read from MATRIARCH_PASSPHRASE or from a prompt.
    """
    from matriarch.cli.commands.backups import bundle

    passphrase = None
    if recipient is None:
        passphrase = os.environ.get("MATRIARCH_PASSPHRASE")
        if passphrase is None:
            if not sys.stdin.isatty():
                usage("Set the passphrase in MATRIARCH_PASSPHRASE, or specify a public key with --for.")
            passphrase = typer.prompt("Passphrase (12 characters or more)", hide_input=True, confirmation_prompt=True)
    bundle.make_bundle(StoreOptions(store=store, endpoint=endpoint, key_file=key_file), out, passphrase, recipient)
