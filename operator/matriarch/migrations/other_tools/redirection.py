"""Decide which of an application's variables a migration tool gets with another address.

Dotenv libraries do not replace an exported variable, so exporting one also overrules the project's files.

A rehearsal redirects whatever may name the real database, because a wrong guess only affects the copy. A deploy
redirects as little as it can: the application's own settings may have a role or a host that the migration needs.
"""

from __future__ import annotations

import re
from collections import ChainMap
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from matriarch.common.database_variables import DatabaseSetting, find_settings, standard_url
from matriarch.migrations.other_tools.addresses import Address, can_hold, format_setting, format_url, read_addresses

# A name that has only these words, such as POSTGRES_URL_NON_POOLING, stands for the application's main database.
_GENERAL_WORD = re.compile(
    "DATABASE|DB|DATASOURCE|POSTGRES|POSTGRESQL|PG|SQL|SQLITE|SQLALCHEMY|PRISMA|SPRING|TYPEORM"
    "|URL|URI|DSN|CONNECTION|STRING|DIRECT|NON|POOLING|UNPOOLED|MIGRATE|MIGRATIONS?"
    "|NAME|HOST|HOSTNAME|SERVER|PORT|USER|USERNAME|PASS|PASSWORD|FILE|FILENAME|PATH"
)


@dataclass(frozen=True, slots=True)
class ApplicationSettings:
    sources: Sequence[Mapping[str, str]] = field(default=(), repr=False)  # the environment, then each dotenv file
    real_urls: Sequence[str] = field(default=(), repr=False)  # the command's database, and the project's
    folders: Sequence[Path] = ()  # where a relative path may start

    def value(self, name: str) -> str | None:
        return next((source[name] for source in self.sources if source.get(name)), None)

    def for_copy(self, copy_url: str) -> dict[str, str]:
        """Return the variables to export for a rehearsal."""
        merged = ChainMap(*map(dict, self.sources))  # The pieces of one address may be spread over several sources.
        changes: dict[str, str] = {}
        for source in (*reversed(self.sources), merged):
            changes |= self._redirect_source(source, copy_url)
        return changes

    def arguments_for_copy(self, words: Sequence[str], copy_url: str) -> list[str]:
        """Replace the real database in a command such as `dbmate --url=URL up`."""
        redirected = []
        for word in words:
            value = re.sub(r"^[\w-]+=", "", word)
            if self._is_real_value(value):
                redirected.append(word.removesuffix(value) + format_url(copy_url, value, is_copy=True))
            else:
                redirected.append(word)
        return redirected

    def for_deploy(self, url: str) -> dict[str, str]:
        """Return the variables to export so that a deploy to production does not follow a developer's `.env`."""
        target = self._addresses(url)
        changes: dict[str, str] = {}
        correct: dict[str, str] = {}  # from the sources that name the target
        for source in self.sources:
            settings = find_settings(source)
            if any(self._addresses(setting.url) & target for setting in settings):
                correct = {**source, **correct}
                continue
            for setting in settings:
                is_projects = self._addresses(setting.url) & self._real_addresses()
                if setting.url and (is_projects or _is_main(setting, url)):
                    changes = format_setting(url, setting, source, is_copy=False) | changes
        return {name: correct.get(name, value) for name, value in changes.items()}

    def other_database(self, source: Mapping[str, str]) -> str | None:
        """Return the main database of a dotenv file that names none of `real_urls`. `override` would lead there."""
        settings = find_settings(source)
        if any(self._addresses(setting.url) & self._real_addresses() for setting in settings):
            return None
        return next(
            (setting.url for setting in settings if setting.url and self._needs_copy(setting, setting.url)), None
        )

    def _redirect_source(self, source: Mapping[str, str], copy_url: str) -> dict[str, str]:
        changes = {
            name: format_url(copy_url, value, is_copy=True)
            for name, value in source.items()
            if self._is_real_value(value)
        }
        # A setting lists one variable for each piece. Further rounds find a DB_HOST beside POSTGRES_HOST.
        remaining = dict(source)
        while settings := [setting for setting in find_settings(remaining) if self._needs_copy(setting, copy_url)]:
            for setting in settings:
                changes = format_setting(copy_url, setting, source, is_copy=True) | changes
                for name in setting.names.values():
                    remaining.pop(name, None)
        return changes

    def _needs_copy(self, setting: DatabaseSetting, copy_url: str) -> bool:
        return not self.real_urls or _is_main(setting, copy_url) or self._may_be_real(setting.url)

    def _is_real_value(self, value: str) -> bool:
        """Return whether the text is the real database's URL or path, whatever its variable is called."""
        return self._may_be_real(standard_url(value) or f"file:{value}")

    def _may_be_real(self, url: str | None) -> bool:
        """Only the name counts, because poolers, tunnels and Compose give one server several addresses."""
        real_names = {address.name for address in self._real_addresses()}
        return any(address.name in real_names for address in self._addresses(url))

    def _real_addresses(self) -> set[Address]:
        return {address for url in self.real_urls for address in self._addresses(url)}

    def _addresses(self, url: str | None) -> set[Address]:
        return read_addresses(url, self.folders)


def _is_main(setting: DatabaseSetting, url: str) -> bool:
    words = setting.variable.upper().split("_")
    return can_hold(setting, url) and all(map(_GENERAL_WORD.fullmatch, words))
