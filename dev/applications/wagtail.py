"""A Wagtail site with generated content, on any database.

    site = Wagtail("file:/tmp/site.db", media=Path("/tmp/media")).create()
    copy = site.at("postgresql://app@localhost/copy")
    assert copy.dumpdata() == site.dumpdata()
    copy.use()

The Django project is in wagtail_site/. Each method starts one process, which takes a few seconds.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from dev.applications.urls import sqlite_file
from dev.host import PROJECT, run
from dev.machine.cache import cached_environment, cached_folder, fingerprint

SITE = Path(__file__).with_name("wagtail_site")
REQUIREMENTS = PROJECT / "requirements" / "wagtail.txt"
FOR_POSTGRESQL_13 = REQUIREMENTS.with_name("wagtail-7.txt")


@dataclass(frozen=True, slots=True)
class Visit:
    """What a visitor and an editor saw. Two copies of one database give equal visits."""

    pages: dict[str, str]  # HTML by path
    search_hits: dict[str, list[str]]  # sorted titles by query
    session_user: str  # logged in by a session that `populate` stored
    published_id: int  # the new page


@dataclass(frozen=True, slots=True)
class Wagtail:
    url: str
    media: Path  # uploaded images and documents
    requirements: Path = REQUIREMENTS

    def at(self, url: str) -> Wagtail:
        """Return the same site with another database."""
        return replace(self, url=url)

    def create(self, *, seed: int = 1, articles: int = 12) -> Wagtail:
        """Migrate and populate an empty database. A new SQLite file is copied from the cache."""

        def fill(site: Wagtail) -> None:
            site.migrate()
            site.populate(seed=seed, articles=articles)

        file = sqlite_file(self.url)
        if file is None or file.exists():
            fill(self)
            return self
        cached = cached_folder(
            "applications/wagtail-content",
            fingerprint(self.requirements, SITE, str(seed), str(articles)),
            lambda folder: fill(Wagtail(f"file:{folder / 'site.db'}", folder / "media", self.requirements)),
        )
        shutil.copyfile(cached / "site.db", file)
        shutil.copytree(cached / "media", self.media, dirs_exist_ok=True)
        return self

    def migrate(self) -> None:
        """Run Django's migrations. They also insert rows, such as content types, permissions and the root page."""
        self.manage("migrate", "--no-input")

    def populate(self, *, seed: int = 1, articles: int = 12) -> None:
        """Generate content. The seed decides it, except for the timestamps and UUIDs that Wagtail sets itself."""
        self.manage("populate", str(seed), str(articles))

    def use(self) -> Visit:
        """Render pages, search, log in, open the admin and publish a page. This writes to the database."""
        return Visit(**json.loads(self.manage("use")))

    def dumpdata(self, *, search_index: bool = True) -> dict[str, list[dict[str, Any]]]:
        """Return Django's `dumpdata` by model, with microseconds.

        Omit the search index to compare across engines: its columns differ, and `manage("update_index")` rebuilds it.
        """
        # The FTS5 table's model is only for queries. Its content is that of wagtailsearch.indexentry.
        fts = ["--exclude=wagtailsearch.sqliteftsindexentry"] if sqlite_file(self.url) else []
        exclude = fts if search_index else ["--exclude=wagtailsearch"]
        models: dict[str, list[dict[str, Any]]] = {}
        rows = json.loads(self.manage("dumpdata", "--all", "--format=exact", *exclude))
        for row in sorted(rows, key=lambda row: (row["model"], row["pk"])):  # independent of the database's collation
            models.setdefault(row["model"], []).append({"pk": row["pk"], **row["fields"]})
        return models

    def manage(self, *arguments: str) -> str:
        """Run a Django management command and return its output."""
        return run(*self._django(), *arguments, env=self._environment(), cwd=SITE)

    def start(self, code: str) -> subprocess.Popen[bytes]:
        """Start a process that runs Python code in the site."""
        return subprocess.Popen([*self._django(), "shell", "-v", "0", "-c", code], env=self._environment(), cwd=SITE)

    def _django(self) -> list[str]:
        return [str(cached_environment("applications/wagtail", self.requirements) / "python"), "-m", "django"]

    def _environment(self) -> dict[str, str]:
        file = sqlite_file(self.url)
        return os.environ | {
            "DATABASE_URL": f"file:{file.absolute()}" if file else self.url,  # Django runs in another directory.
            "DJANGO_SETTINGS_MODULE": "journal.settings",
            "MEDIA_ROOT": str(Path(self.media).absolute()),
            "PYTHONPATH": str(SITE),
            "PYTHONDONTWRITEBYTECODE": "",
        }
