"""Ask Django for its default database. Its settings are a program, so they are run."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Any

from matriarch.common.console import note, warn
from matriarch.common.database_variables import Piece, engine_named, postgresql_url
from matriarch.common.errors import Refused

TIMEOUT = 120  # seconds
_MARK = "matriarch-databases="
_PRINT_DATABASES = (
    f"import json; from django.conf import settings; print('{_MARK}' + json.dumps(settings.DATABASES, default=str))"
)
_PIECES: tuple[Piece, ...] = ("user", "password", "host", "port", "name")


class DjangoFailed(Refused):
    """The settings could not be run, as when the project's packages are not installed."""


@cache
def ask_django(folder: Path, python: str) -> str:
    """Return the URL of the default database. Raises Refused."""
    note(f"asking Django for its database, with `{python} manage.py shell`")
    try:
        output = subprocess.run(
            [python, "manage.py", "shell", "-c", _PRINT_DATABASES],
            cwd=folder,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=TIMEOUT,
            check=True,
        ).stdout.decode(errors="replace")
        databases: dict[str, Mapping[str, Any]] = json.loads(output.partition(_MARK)[2].partition("\n")[0])
    except (OSError, subprocess.SubprocessError, ValueError):  # Its output is not shown, since it may quote secrets.
        raise DjangoFailed(
            f"`{python} manage.py shell` did not report Django's settings. It needs the project's virtual environment.",
            reason="Usage",
        ) from None
    if others := sorted(databases.keys() - {"default"}):
        warn(f"Only Django's default database is backed up, and not {', '.join(others)}.")
    return django_url(databases.get("default", {}))


def django_url(database: Mapping[str, Any]) -> str:
    """Convert an entry of Django's DATABASES. Raises Refused for another engine."""
    engine = database.get("ENGINE", "")
    if engine_named(engine) == "sqlite":
        return "file:" + str(database["NAME"]).removeprefix("file:")
    if engine_named(engine) != "postgresql":
        raise Refused(f"Django uses {engine}, which is not known as PostgreSQL or SQLite.", reason="Usage")
    options = {key: value for key, value in database.get("OPTIONS", {}).items() if isinstance(value, str)}
    return postgresql_url({piece: str(database.get(piece.upper()) or "") for piece in _PIECES}, options)
