"""Give a replica cluster its source's credentials."""

from __future__ import annotations

from dataclasses import replace

from matriarch.postgres.source_conninfo import SOURCE_ROLE
from tests.postgres.pgbox import CertificateAuthority, Member


def mount_source_secret(member: Member, source_ca: CertificateAuthority, **files: str) -> None:
    """Mount the Secret that an administrator would copy from the source site."""
    folder = member.box.root / member.instance / "source"
    source_ca.issue(SOURCE_ROLE, folder)
    for name, text in files.items():
        (folder / name).write_text(text)
    member.paths = replace(member.paths, source=folder)
    member.server = member.new_agent()
