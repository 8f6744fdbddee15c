"""Read the database from the settings of Rails, Ecto, Alembic and Prisma. Pure: the files are never run.

Of Ruby and Elixir, only literals and environment variables with defaults are understood. A database that depends on any
other expression is left out, because a guess could name the wrong one.
"""

from __future__ import annotations

import configparser
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from matriarch.common.database_url import unwrap_url
from matriarch.common.database_variables import Piece, engine_named, postgresql_url, standard_url
from matriarch.settings.sources.documents import as_mapping, parse_yaml
from matriarch.settings.variables import bad_value

_UNKNOWN = "\0"  # stands for an expression that is not understood
_KEYS: Mapping[str, Piece] = {
    "url": "url",
    "host": "host",
    "hostname": "host",
    "socket_dir": "host",
    "port": "port",
    "database": "name",
    "user": "user",
    "username": "user",
    "password": "password",
    "sslmode": "sslmode",
}
# A string without interpolation or escapes, a number, or nil
_LITERAL = re.compile(r"""(["'])(?P<text>(?:(?!\1|#\{|\\).)*)\1|(?P<number>\d+)|nil""")
# ENV["NAME"], ENV.fetch("NAME") { "default" }, System.get_env("NAME", "default")
_VARIABLE = re.compile(
    r"""(?:ENV\[|ENV\.fetch\(|System\.(?:get_env|fetch_env!)\()\s*["'](?P<name>\w+)["']\s*"""
    r"""(?:,(?P<argument>[^)]*))?[)\]](?:\.presence)?\s*(?:\{(?P<block>.*)\})?"""
)
_CONVERSION = re.compile(r"^\((.*)\)\.to_json$|^String\.to_integer\((.*)\)$")

_ERB_COMMENT = re.compile(r"(?s)<%#.*?%>")
_ERB_EXPRESSION = re.compile(r"<%=(.*?)-?%>")
_ERB_STATEMENT = re.compile(r"(?m)^[^#\n]*<%")  # outside YAML's comments
_ERB_PLACEHOLDER = re.compile(r"erb-(\d+)-result")

_ELIXIR_COMMENT = re.compile(r"(?m)(^|[ \t]+)#( [^\"\n]*)?$|^[ \t]*#.*")
# `config :shop, Shop.Repo,` and the lines up to the first that does not end in a comma
_ECTO_REPOSITORY = re.compile(r"(?m)^config[ (]+:\w+,\s*(?P<name>[\w.]*Repo),(?P<options>(?:.*,\s*\n|\s*\n)*.*)")
_ECTO_OPTION = re.compile(r"""(\w+):\s+((?:"[^"]*"|\([^)]*\)|[^,\n])+)""")

_PRISMA_COMMENT = re.compile(r"(?m)^\s*//.*")
# `url = env("NAME")` or `url = "file:dev.db"` in a schema, and their TypeScript forms in prisma.config.ts
_PRISMA_URL = re.compile(
    r"""\b(?P<field>directUrl|url|connection)\s*[=:]\s*"""
    r"""(?:(?:env\(\s*["']|process\.env(?:\.|\[["']))(?P<name>\w+)|["'](?P<url>[^"']+))"""
)


@dataclass(frozen=True, slots=True)
class PrismaUrl:
    variable: str | None
    literal: str | None = field(repr=False)


def prisma_urls(text: str) -> list[PrismaUrl]:
    """`directUrl` comes first, because `url` then leads to a pooler."""
    matches = _PRISMA_URL.finditer(_PRISMA_COMMENT.sub("", text))
    ordered = sorted(matches, key=lambda match: match["field"] != "directUrl")
    return [PrismaUrl(match["name"], match["url"]) for match in ordered]


def alembic_url(text: str, folder: Path) -> str | None:
    parser = configparser.ConfigParser({"here": str(folder).replace("%", "%%")})
    try:
        parser.read_string(text)
        return standard_url(unwrap_url(parser.get("alembic", "sqlalchemy.url")))
    except configparser.Error:
        return None


def rails_urls(text: str, path: Path, variables: Mapping[str, str]) -> dict[str, str]:
    """Return the primary database of each environment in database.yml. Raises Refused (BadValue)."""
    results: list[str] = []

    def to_placeholder(tag: re.Match[str]) -> str:  # A password could contain YAML's syntax.
        results.append(_evaluate(tag[1], variables))
        return f"erb-{len(results) - 1}-result"

    def fill_in(value: object) -> str:
        return _ERB_PLACEHOLDER.sub(lambda placeholder: results[int(placeholder[1])], str(value or ""))

    text = _ERB_COMMENT.sub("", text)
    text = _ERB_EXPRESSION.sub(to_placeholder, text)
    if _ERB_STATEMENT.search(text):
        raise bad_value(f"{path.name} has Ruby statements, which Matriarch does not run.")
    urls = {}
    for environment, content in parse_yaml(text, path).items():
        section = as_mapping(content)
        if "adapter" not in section and "url" not in section:  # several databases
            section = as_mapping(section.get("primary") or next(iter(section.values()), None))
        values = {key: fill_in(section[key]) for key in (*_KEYS, "adapter") if key in section}
        if environment != "default" and (url := _url_of(values, values.get("adapter", ""))):
            urls[environment] = url
    return urls


def ecto_urls(text: str, adapter: str, variables: Mapping[str, str]) -> dict[str, str]:
    """Return the database of each repository in a file such as config/dev.exs."""
    text = _ELIXIR_COMMENT.sub("", text)
    urls = {}
    for repository in _ECTO_REPOSITORY.finditer(text):
        options = _ECTO_OPTION.findall(repository["options"])
        values = {key: _evaluate(expression, variables) for key, expression in options}
        if url := _url_of(values, adapter):
            urls[repository["name"]] = url
    return urls


def _evaluate(expression: str, variables: Mapping[str, str]) -> str:
    """Evaluate an expression such as `ENV["DB_NAME"] || "shop"`."""
    expression = _CONVERSION.sub(r"\1\2", expression.strip())
    for term in map(str.strip, expression.split("||")):
        if literal := _LITERAL.fullmatch(term):
            return literal["text"] or literal["number"] or ""
        variable = _VARIABLE.fullmatch(term)
        if variable is None:
            return _UNKNOWN
        default = variable["argument"] or variable["block"] or "nil"
        if value := variables.get(variable["name"]) or _evaluate(default, variables):
            return value
    return ""


def _url_of(values: Mapping[str, str], adapter: str) -> str | None:
    pieces = {piece: values[key] for key, piece in _KEYS.items() if values.get(key)}
    if any(_UNKNOWN in value for value in pieces.values()):
        return None
    if "url" in pieces:
        return standard_url(pieces["url"])
    if "name" not in pieces:
        return None
    if engine_named(adapter) == "sqlite":
        return standard_url(f"sqlite:{pieces['name']}")
    return postgresql_url(pieces) if engine_named(adapter) == "postgresql" else None
