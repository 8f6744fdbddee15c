"""The parts of a DatabaseCluster's spec that configure PostgreSQL itself."""

from __future__ import annotations

from typing import Annotated, ClassVar, Literal

from pydantic import AfterValidator, Field

from matriarch.api.cluster.rules import BOOTSTRAP
from matriarch.api.model import LIST_ATOMIC, Model, ObjectName, Rule, scalar


def _lower_case_names(parameters: dict[str, str]) -> dict[str, str]:
    """PostgreSQL ignores the case of names, and its manual writes some with capitals, such as `TimeZone`."""
    return {name.lower(): value for name, value in parameters.items()}


ParameterValue = Annotated[str, *scalar(4096)]
Parameters = Annotated[dict[str, ParameterValue], Field(max_length=200), AfterValidator(_lower_case_names)]
HbaRules = Annotated[list[Annotated[str, Field(max_length=512)]], Field(max_length=64, json_schema_extra=LIST_ATOMIC)]


class Tls(Model):
    """The certificate that clients see. By default the operator issues it."""

    secret_name: ObjectName
    """A Secret with `tls.crt`, `tls.key` and `ca.crt`, as cert-manager writes it. Its DNS names must include
    `<cluster>-rw.<namespace>.svc`, `<cluster>-ro.<namespace>.svc` and `*.<cluster>-members.<namespace>.svc`.
    """


class Bootstrap(Model):
    """Initial database, owner and locale. Immutable."""

    database: Annotated[str, Field(min_length=1, max_length=63, pattern=r"^[a-zA-Z_][-a-zA-Z0-9_]*$")] | None = None
    """The application database. Defaults to `app`."""
    owner: Annotated[str, Field(min_length=1, max_length=63, pattern=r"^[a-zA-Z_][-a-zA-Z0-9_]*$")] | None = None
    """The database owner. Defaults to `app`. Its password is in the Secret `<cluster>-app`."""
    locale: Annotated[str, Field(min_length=1, max_length=63, pattern=r"^[a-zA-Z][-a-zA-Z0-9_.@=;]*$")] | None = None
    """Sort order and character classes, such as `de_DE.UTF-8`, or `de-DE` with ICU. By default, text sorts by code
    point.
    """
    locale_provider: Literal["libc", "icu"] | None = None
    """The library that implements `locale`. Defaults to `libc`."""
    encoding: Annotated[str, Field(min_length=1, max_length=16, pattern=r"^[a-zA-Z][-a-zA-Z0-9_]*$")] | None = None
    """Defaults to `UTF8`. With another encoding, leave `locale` out or use ICU."""

    rules: ClassVar[tuple[Rule, ...]] = BOOTSTRAP
