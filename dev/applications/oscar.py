"""A django-oscar shop with Oscar's own models and migrations, on PostgreSQL. The Django project is in oscar_site/."""

from __future__ import annotations

import json
import os
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from dev.host import PROJECT, run
from dev.machine.cache import cached_environment

SITE = Path(__file__).with_name("oscar_site")
REQUIREMENTS = PROJECT / "requirements" / "oscar.txt"


@dataclass(frozen=True, slots=True)
class Oscar:
    url: str
    folder: Path  # for media files. Each Python module in it is added to INSTALLED_APPS.

    def migrate(self) -> None:
        self._run("django", "migrate", "--no-input")

    def use(self) -> dict[str, Any]:
        """Fill a new shop, order, ship, open pages and delete. Return what each action saw, and then all rows."""
        return dict(json.loads(self._run("django", "shell", "-v0", "-c", "from store.workload import main; main()")))

    def _run(self, *arguments: str) -> str:
        self.folder.mkdir(exist_ok=True)
        environment = os.environ | {
            "DATABASE_URL": self.url,
            "DJANGO_SETTINGS_MODULE": "store.settings",
            "PYTHONPATH": str(SITE),
            "PYTHONDONTWRITEBYTECODE": "",
            "PYTHONHASHSEED": "0",  # Django creates content types in the order of a set.
        }
        python = cached_environment("applications/oscar", REQUIREMENTS) / "python"
        return run(python, "-m", *arguments, env=environment, cwd=self.folder)
