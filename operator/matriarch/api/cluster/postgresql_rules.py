"""Validation of a DatabaseCluster's parameters, pg_hba lines and locale."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any

from matriarch.api.model import Rule
from matriarch.postgres.config.client_rules import normalize_rules
from matriarch.postgres.config.parameter_rules import LANGUAGES
from matriarch.postgres.config.reserved_parameters import IN_FORCE, OWNED, refusal


def _sets(name: str) -> Callable[[Any], bool]:
    return lambda spec: name in (spec.parameters or {})


# The values have no type in the schema, so CEL reaches the map only through `dyn`. It cannot read them, or iterate over
# the map within its cost budget. There is therefore one rule for each name that has no valid value. The controller
# checks the other names, and those with capitals.
PARAMETERS: tuple[Rule, ...] = tuple(
    Rule(
        cel=f"!has(dyn(self).parameters) || !has(dyn(self).parameters.{name})",
        message=refusal(name),
        field=".parameters",
        broken=_sets(name),
    )
    for name in OWNED
    if name not in IN_FORCE
)

# The API server catches the dangerous lines with these two patterns. The controller parses every line.
_TRUST = r'(?i)^\s*([^\s#]+\s+){3,}"*t"*r"*u"*s"*t"*(\s|,|#|$)'
_ONE_HOST_LINE = r"^[ \t]*((#|host(ssl|nossl)?[ \t])[^\r\n]*)?$"

_IMAGE_LOCALE = f"^(C|POSIX|(C|{'|'.join(LANGUAGES)})[.](UTF|utf)-?8)$"
_NOT_IN_IMAGE = "is not in the image: use one such as de_DE.UTF-8, or set localeProvider: icu for one such as de-DE"


def _has_trust(spec: Any) -> bool:
    return any(re.match(_TRUST, line) for line in spec.pg_hba or ())


def _bad_line(spec: Any) -> str | bool:
    lines = [line if not re.match(_TRUST, line) else "" for line in spec.pg_hba or ()]
    if not all(re.fullmatch(_ONE_HOST_LINE, line) for line in lines):
        return True
    try:
        normalize_rules(lines)
    except ValueError as error:
        return str(error)
    return False


def _missing_locale(spec: Any) -> str | None:
    bootstrap = spec.bootstrap
    if spec.image or bootstrap is None or bootstrap.locale is None or bootstrap.locale_provider == "icu":
        return None
    return None if re.fullmatch(_IMAGE_LOCALE, bootstrap.locale) else f"locale {bootstrap.locale} {_NOT_IN_IMAGE}"


CLIENT_SPEC: tuple[Rule, ...] = (
    Rule(
        cel=f"!has(self.pgHba) || !self.pgHba.exists(line, line.matches(r'{_TRUST}'))",
        message="the method trust is not allowed, because it admits clients without a password: use scram-sha-256",
        field=".pgHba",
        broken=_has_trust,
    ),
    Rule(
        cel=f"!has(self.pgHba) || self.pgHba.all(line, line.matches(r'{_ONE_HOST_LINE}'))",
        message="each item must be one line that begins with host, hostssl or hostnossl: remove includes, local rules "
        "and line breaks",
        field=".pgHba",
        broken=_bad_line,
    ),
    Rule(
        cel="has(self.image) || !has(self.bootstrap) || !has(self.bootstrap.locale) ||"
        " (has(self.bootstrap.localeProvider) && self.bootstrap.localeProvider == 'icu') ||"
        f" self.bootstrap.locale.matches('{_IMAGE_LOCALE}')",
        message=f"locale {_NOT_IN_IMAGE}",
        message_cel=f"'locale ' + self.bootstrap.locale + ' {_NOT_IN_IMAGE}'",
        field=".bootstrap.locale",
        broken=_missing_locale,
    ),
)


def _unchanged(name: str) -> str:
    return " == ".join(
        f"(has({obj}.spec.bootstrap) && has({obj}.spec.bootstrap.{name}) ? {obj}.spec.bootstrap.{name} : '')"
        for obj in ("self", "oldSelf")
    )


LOCALE_IS_IMMUTABLE = Rule(  # a value that initdb refuses can still be corrected
    cel="!has(oldSelf.status) || !has(oldSelf.status.systemIdentifier) || "
    + " && ".join(map(_unchanged, ("locale", "localeProvider", "encoding"))),
    message="locale and encoding cannot change, because the databases were created with them: put the old values back",
    field=".spec.bootstrap",
)
