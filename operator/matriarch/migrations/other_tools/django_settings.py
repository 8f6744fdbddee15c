"""Point a Django project at DATABASE_URL, which the settings of `django-admin startproject` do not read."""

from __future__ import annotations

import contextlib
import os
import re
import tempfile
from collections.abc import Iterator
from pathlib import Path

_VARIABLE = "DJANGO_SETTINGS_MODULE"
# This runs in the project's Python. libpq takes the address and the login from the PG* variables.
_SETTINGS = """
import os as _os

from {module} import *

_path = _os.environ["DATABASE_URL"].partition("sqlite:///")[2]
_default = dict(DATABASES.get("default", ()))
_engine = _default.get("ENGINE", "")
if not _engine or bool(_path) != ("sqlite" in _engine or "spatialite" in _engine):
    _default = dict(ENGINE="django.db.backends." + ("sqlite3" if _path else "postgresql"))
_replaced = ("host", "port", "dbname", "user", "pass", "service") + ("ssl",) * {is_copy}
_options = {{name: value for name, value in _default.get("OPTIONS", {{}}).items() if not name.startswith(_replaced)}}
_default.update(NAME=_path or _os.environ["PGDATABASE"], HOST="", PORT="", USER="", PASSWORD="", OPTIONS=_options)
if {is_copy}:  # The project's other databases must not be reached.
    DATABASES = {{alias: {{}} for alias in DATABASES}}
DATABASES = dict(DATABASES, default=_default)
"""


@contextlib.contextmanager
def redirected_settings(project: Path, *, is_copy: bool) -> Iterator[dict[str, str]]:
    """Yield the variables that select a temporary settings module, or none if the project's own is not found."""
    named = re.search(rf"""{_VARIABLE}["'],\s*["']([\w.]+)["']""", (project / "manage.py").read_text(errors="replace"))
    module = os.environ.get(_VARIABLE) or (named[1] if named else None)
    if module is None:
        yield {}
        return
    with tempfile.TemporaryDirectory(prefix="django-") as folder:
        Path(folder, "matriarch_settings.py").write_text(_SETTINGS.format(module=module, is_copy=is_copy))
        search_path = os.pathsep.join(filter(None, (folder, os.environ.get("PYTHONPATH"))))
        yield {_VARIABLE: "matriarch_settings", "PYTHONPATH": search_path}
