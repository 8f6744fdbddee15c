"""Parse `.env` files as dotenv libraries, shells and Windows editors write them. Pure.

Only the lines that a command uses must be valid, because the rest of the file belongs to the application. Messages
name the line and never quote it, since it may hold a secret.
"""

from __future__ import annotations

import json
import re
from collections import ChainMap
from collections.abc import Container, Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from matriarch.common.database_variables import standard_url
from matriarch.common.text_files import decode_utf8
from matriarch.settings.variables import PREFIXES, bad_value

_ASSIGNMENT = re.compile(r"[^\S\n]*(?:export[^\S\n]+)?([A-Za-z_][\w.-]*)[^\S\n]*(?:=|:(?=\s))([^\S\n]*)")
_END = r"[^\S\n]*;?[^\S\n]*(?:#.*)?$"
_QUOTED = {
    '"': re.compile(r'"((?:[^"\\]|\\[\s\S])*)"' + _END, re.MULTILINE),
    "'": re.compile(r"'([^']*)'" + _END, re.MULTILINE),
    "`": re.compile(r"`([^`]*)`" + _END, re.MULTILINE),
    "\u201c": re.compile("\u201c([^\u201d]*)\u201d" + _END, re.MULTILINE),  # typographic quotes
    "\u2018": re.compile("\u2018([^\u2019]*)\u2019" + _END, re.MULTILINE),
}
_JSON_START = re.compile(r"[\"]?(?=\[\s*[{\]])")
# An escape, ${NAME}, ${NAME:-default}, or the start of a command or of a reference in an unknown form
_SUBSTITUTION = re.compile(r"\\(?P<escaped>[\"\\$n])|\$\{(?P<name>\w+)(?::?-(?P<default>[^}]*))?\}|\$[({]")
_BARE_REFERENCE = re.compile(r"\$\{[^}]*\}|(?<![\\$])\$(?P<name>[A-Za-z]\w*)")
_PASSWORD = re.compile(r"://(?:\$\{[^}]*\}|[^:/])*:(.*)@|password=([^&]*)", re.IGNORECASE)
_SETTING_ON_INVALID_LINE = re.compile(r"[^#]*?\b((?:BACKUP|REPLICATION)_\w+|(?<![${])DATABASE_URL\b)")
_WHOLE_REFERENCE = re.compile(r"\$([A-Za-z_]\w*)")
_PASSWORD_NAME = re.compile("PASS|SECRET|_PW")


@dataclass(frozen=True, slots=True)
class _Assignment:
    line: int
    name: str
    value: str | None  # None if it cannot be parsed
    quote: str = ""


@dataclass(frozen=True, slots=True)
class Variable:
    name: str
    text: str = field(repr=False)
    file: str | None = None  # None for the environment
    line: int = 0
    problem: str | None = None
    has_bare_hash: bool = False  # Some libraries would start a comment there.

    @property
    def where(self) -> str:
        return f"{self.file}, line {self.line}"

    @property
    def value(self) -> str:
        """Raises Refused (BadValue) if the line is invalid."""
        if self.problem is not None:
            raise bad_value(f"{self.where}: {self.name} {self.problem}")
        return self.text


def read_variables(
    files: Iterable[tuple[str, bytes]], environment: Mapping[str, str], *, environment_wins: bool = False
) -> Iterator[Variable]:
    """Yield every assignment in the named contents. `${NAME}` comes from earlier lines or from `environment`."""
    earlier: dict[str, str] = {}
    scope = ChainMap(dict(environment), earlier) if environment_wins else ChainMap(earlier, dict(environment))
    for path, content in files:
        for assignment in _assignments(decode(content, path)):
            name = assignment.name.upper() if assignment.name.upper().startswith(PREFIXES) else assignment.name
            if (value := _expand(assignment, scope, earlier)) is not None:
                earlier[name] = value
            has_bare_hash = not assignment.quote and "#" in (assignment.value or "")
            yield Variable(name, value or "", path, assignment.line, _problem(assignment, value), has_bare_hash)


def parse_env_files(
    files: Iterable[tuple[str, bytes]], environment: Mapping[str, str]
) -> tuple[dict[str, str], list[str]]:
    """Return the BACKUP_* and REPLICATION_* values, and warnings. The last value wins. Raises Refused (BadValue)."""
    values: dict[str, str] = {}
    warnings = []
    for variable in read_variables(files, environment):
        name = variable.name
        if not name.startswith(PREFIXES):
            continue
        value = variable.value
        if name in values and values[name] != value:
            warnings.append(f"{variable.where} overrides an earlier value of {name}.")
        if variable.has_bare_hash:
            warnings.append(
                f"{variable.where}: the # in {name} is part of the value. A comment needs a space before it."
            )
        values[name] = value
    return values, warnings


def _problem(assignment: _Assignment, value: str | None) -> str | None:
    if assignment.value is None:
        return "cannot be read. Write NAME=VALUE, and close any quote at the end of the value."
    if value is None:
        return (
            "refers to an unset variable or runs a command. Write the value itself, in single quotes if it "
            "contains a $."
        )
    return None


def decode(content: bytes, file: object) -> str:
    """Return the text of a settings file, with Unix line endings. Raises Refused (BadValue)."""
    # Files that were joined with `cat` have byte order marks in the middle.
    return re.sub("\r\n?", "\n", decode_utf8(content, file).replace("\ufeff", ""))


def _assignments(text: str) -> Iterator[_Assignment]:
    start = 0
    line = 1
    while start < len(text):
        end = _line_end(text, start)
        if match := _ASSIGNMENT.match(text, start):
            value, quote, end = _read_value(text, match.end(), after_space=bool(match[2]))
            yield _Assignment(line, match[1], value, quote)
        elif setting := _SETTING_ON_INVALID_LINE.match(text[start:end]):
            yield _Assignment(line, setting[1], None)
        line += text.count("\n", start, end) + 1
        start = end + 1


def _read_value(text: str, start: int, *, after_space: bool) -> tuple[str | None, str, int]:
    """Return the value that begins at `start`, its quote character, and the end of its last line."""
    quote = text[start : start + 1]
    end = _line_end(text, start)
    if quote in _QUOTED and (match := _QUOTED[quote].match(text, start)):
        return match[1], quote, match.end()
    if match := _JSON_START.match(text, start):  # A JSON list, without quotes or with unescaped ones inside.
        try:
            _, json_end = json.JSONDecoder().raw_decode(text, match.end())
        except (ValueError, RecursionError):
            return None, "", end
        return text[match.end() : json_end], "'", _line_end(text, json_end)
    if quote in _QUOTED:
        return None, "", end
    if after_space and quote == "#":
        return "", "", end
    return re.split(r"\s#", text[start:end], maxsplit=1)[0].strip(), "", end


def _line_end(text: str, start: int) -> int:
    end = text.find("\n", start)
    return len(text) if end < 0 else end


def _expand(assignment: _Assignment, variables: Mapping[str, str], in_files: Container[str]) -> str | None:
    """Resolve escapes and references. Return None if that is impossible, so that no reference becomes a passphrase."""
    if assignment.value is None or assignment.quote not in ("", '"'):
        return assignment.value

    def substitute(match: re.Match[str]) -> str:
        if escaped := match["escaped"]:
            return escaped.replace("n", "\n") if assignment.quote else match[0]
        value: str | None = variables.get(match["name"] or "") or match["default"]
        return variables[match["name"] or ""] if value is None else value

    try:
        if reference := _WHOLE_REFERENCE.fullmatch(assignment.value):
            return variables[reference[1]]
        return _SUBSTITUTION.sub(substitute, _add_braces(assignment.value, variables, in_files))
    except KeyError:
        return None


def _add_braces(text: str, variables: Container[str], in_files: Container[str]) -> str:
    """In a database URL, turn `$NAME` into `${NAME}` if that variable is set.

    A password may contain a literal `$`, as in `pa$USER`. It is a reference only as a whole, and only to a variable
    that the files define or whose name suggests a password.
    """
    if standard_url(text) is None:
        return text
    password_spans = [password.span(password.lastindex or 0) for password in _PASSWORD.finditer(text)]

    def rewrite(match: re.Match[str]) -> str:
        name = match["name"]
        if name is None or name not in variables:
            return match[0]
        if any(start <= match.start() < end for start, end in password_spans):
            is_reference = name in in_files or _PASSWORD_NAME.search(name)
            if match.span() not in password_spans or not is_reference:
                return match[0]
        return "${" + name + "}"

    return _BARE_REFERENCE.sub(rewrite, text)
