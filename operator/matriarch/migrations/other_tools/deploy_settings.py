"""Point a deployed command at its target, through the same variables and arguments as in its rehearsal.

A rehearsal proves nothing about a variable that it redirects and the deploy does not. A setting therefore keeps its
value only if it already leads to the target, because it may have a role or a parameter that the migration needs.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from matriarch.common.database_url import is_sqlite_url
from matriarch.common.database_variables import DatabaseSetting, Piece, postgresql_url
from matriarch.decide.migration.spellings import as_url, find_all_settings
from matriarch.migrations.other_tools.addresses import format_setting
from matriarch.migrations.other_tools.redirection import ApplicationSettings, argument_value, is_main
from matriarch.sql.url import parse_url

STANDARD_VARIABLES = ("DATABASE_URL", "DIRECT_URL")  # Projects behind a pooler migrate through DIRECT_URL.


@dataclass(frozen=True, slots=True, repr=False)
class _OwnSetting:
    setting: DatabaseSetting
    source: Mapping[str, str]
    url: str  # where it leads without a redirection


@dataclass(frozen=True, slots=True)
class DeploySettings:
    application: ApplicationSettings
    url: str = field(repr=False)
    is_rehearsed: bool
    aliases: Collection[str] = field(default=(), repr=False)  # URLs with another address that lead to the target

    def variables(self) -> dict[str, str]:
        """Return the variables to export. That includes the right ones, since the tool may not load their file."""
        variables = self.application.redirect(self.url, is_copy=False, by_name=self.is_rehearsed)
        for name, values in self._values_for_target().items():
            defined = self._defined_values(name)
            is_exported = name in self.application.sources[0]
            if len(defined) > 1 and defined.issubset(values) and not is_exported:
                variables.pop(name, None)  # Each of them is right, and only the tool knows which file wins.
            elif name in variables:
                variables[name] = values[0]
        return variables

    def replaced_names(self) -> list[str]:
        """Return the application's own variables that get a value which none of its sources has."""
        names = []
        for name, value in self.variables().items():
            defined = self._defined_values(name)
            if defined and value not in defined and name not in STANDARD_VARIABLES:
                names.append(name)
        return sorted(names)

    def arguments(self, words: Sequence[str]) -> list[str]:
        if not self.is_rehearsed:
            return list(words)
        redirected = self.application.redirect_arguments(words, self.url, is_copy=False)
        return [
            word if self._leads_to_target(as_url(argument_value(word))) else replacement
            for word, replacement in zip(words, redirected, strict=True)
        ]

    def possible_aliases(self, words: Sequence[str]) -> set[str]:
        """Return the URLs for which only a connection can tell a pooler or a tunnel from another server."""
        if is_sqlite_url(self.url):
            return set()
        urls = {as_url(argument_value(word)) for word in words if self.is_rehearsed}
        for own in self._own_settings():
            # A file such as `.env.production` describes another environment, whose server is not contacted unasked.
            is_elsewhere = is_main(own.setting, self.url) and not self._names_target(own.source)
            if own.setting.variable not in STANDARD_VARIABLES and not is_elsewhere:
                urls.add(own.url)
        return set(filter(self._is_worth_a_connection, urls))

    def _is_worth_a_connection(self, url: str) -> bool:
        addresses = self.application.addresses(url)
        target = self.application.addresses(self.url)
        if addresses == target or {address.name for address in addresses} != {address.name for address in target}:
            return False
        return _role_and_options(url) != _role_and_options(self.url)  # Otherwise the target's URL serves as well.

    def _values_for_target(self) -> dict[str, list[str]]:
        """Return the values of the settings that already lead to the target, exported ones first."""
        values = defaultdict(list)
        for own in self._own_settings():
            if self._leads_to_target(own.url):
                completed = format_setting(own.url, own.setting, own.source, is_copy=False)
                written = {name: own.source[name] for name in own.setting.names.values()}
                for name, value in (completed | written).items():
                    values[name].append(value)
        return values

    def _own_settings(self) -> Iterator[_OwnSetting]:
        sources = self.application.sources
        as_loaded = [{**file, **sources[0]} for file in sources[1:]]  # An exported variable overrules a file.
        merged = self.application.merged()
        for source in (*as_loaded, merged, *sources):
            for setting in self.application.settings_to_redirect(source, self.url, by_name=self.is_rehearsed):
                if setting.url:
                    yield _OwnSetting(setting, source, setting.url)
                elif source is merged:  # Elsewhere, another source may have the missing pieces.
                    yield _OwnSetting(setting, source, self._completed_url(setting, source))

    def _completed_url(self, setting: DatabaseSetting, source: Mapping[str, str]) -> str:
        """Take the missing pieces from the target, as for a login beside a JDBC URL."""
        target = parse_url(self.url).settings
        pieces: dict[Piece, str] = {piece: source[name] for piece, name in setting.names.items()}
        pieces["name"] = target.get("dbname", "")
        if "host" not in pieces:
            pieces["host"] = target.get("host", "")
            pieces.setdefault("port", target.get("port", ""))
        return postgresql_url(pieces)

    def _leads_to_target(self, url: str) -> bool:
        addresses = self.application.addresses(url)
        target = self.application.addresses(self.url)
        if addresses.isdisjoint(target) and url not in self.aliases:
            return False
        if is_sqlite_url(url):  # From another of the project's folders, a relative path may name another file.
            return not any(Path(address.name).exists() for address in addresses - target)
        return not _contradicts(url, self.url)

    def _names_target(self, source: Mapping[str, str]) -> bool:
        return any(setting.url and self._leads_to_target(setting.url) for setting in find_all_settings(source))

    def _defined_values(self, name: str) -> set[str]:
        return {source[name] for source in self.application.sources if source.get(name)}


def _role_and_options(url: str) -> tuple[str | None, str, str]:
    scheme = url.partition(":")[0]
    query = url.partition("?")[2]
    return parse_url(url).settings.get("user"), scheme, query


def _contradicts(url: str, target_url: str) -> bool:
    """Return whether a URL of the target's database has another schema, or another password for the same role."""
    own = parse_url(url)
    target = parse_url(target_url)
    if own.schema and target.schema and own.schema != target.schema:
        return True
    # Dotenv libraries disagree on `$` and on encrypted values, whereas the target's password is known to work.
    is_same_role = own.settings.get("user") == target.settings.get("user")
    return bool(is_same_role and own.password and target.password and own.password != target.password)
