"""Choose the PostgreSQL programs of the SQL tests."""

from __future__ import annotations

import contextlib
import os
import pwd
import re
import shutil
from dataclasses import dataclass, field
from pathlib import Path

from dev.host import PROJECT, DevError, MissingPrerequisiteError, run
from dev.machine.privileges import is_privileged
from tests.postgres.backup.bed import install_tools
from tests.postgres.debian_server import server_rootfs
from tests.postgres.pgbox import POSTGRES_VERSION

USER_PATH = os.environ["PATH"]  # Read on import, before the fixtures of other folders change it.


@dataclass(frozen=True)
class Programs:
    folder: Path
    extras: Path  # has matriarch-wal, unless the programs bring their own
    account: dict = field(default_factory=dict)  # Popen's options for programs that refuse to run as root

    @property
    def path(self) -> str:
        return os.pathsep.join((str(self.extras), str(self.folder), USER_PATH))

    def give_to_server(self, path: Path) -> None:
        if self.account:
            os.chown(path, self.account["user"], self.account["group"])


def find_programs(extras: Path) -> Programs:
    """Use the server on PATH, or else pg_config's. If both are too old, root gets that of the image, or Debian's."""
    if folder := _installed():
        if not shutil.which("cc"):
            raise MissingPrerequisiteError("these tests compile matriarch-wal", "a C compiler")
        run("cc", "-o", extras / "matriarch-wal", PROJECT / "images/postgres/matriarch_wal.c")
        if os.geteuid() != 0:
            return Programs(folder, extras)
        nobody = pwd.getpwnam("nobody")
        return Programs(folder, extras, {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": ()})
    if not is_privileged():
        needed = f"PostgreSQL {POSTGRES_VERSION} or later on PATH"
        raise MissingPrerequisiteError(f"these tests need {needed}", needed)
    install_tools(server_rootfs(POSTGRES_VERSION).path, extras)
    return Programs(extras, extras)


def _installed() -> Path | None:
    servers = [shutil.which("postgres", path=USER_PATH)]
    if pg_config := shutil.which("pg_config", path=USER_PATH):
        with contextlib.suppress(DevError):  # Debian's wrapper fails without a development package.
            servers.append(shutil.which("postgres", path=run(pg_config, "--bindir").strip()))
    for server in filter(None, servers):
        if int(re.search(r"\d+", run(server, "--version"))[0]) >= int(POSTGRES_VERSION):
            return Path(server).resolve().parent
    return None
