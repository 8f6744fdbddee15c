"""Parse a database URL as libpq, JDBC, SQLAlchemy, Prisma and other drivers write it.

A password may contain unescaped characters, so any part of a malformed URL may be part of the password. Errors
therefore describe the fault without quoting the URL.
"""

from __future__ import annotations

import os
import re
from dataclasses import dataclass, field
from urllib.parse import parse_qsl, quote, unquote, urlencode

from matriarch.common.database_url import unwrap_url
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.sql import prisma_url

_LIBPQ = frozenset(
    {
        "host",
        "hostaddr",
        "port",
        "dbname",
        "user",
        "password",
        "passfile",
        "require_auth",
        "channel_binding",
        "connect_timeout",
        "client_encoding",
        "options",
        "application_name",
        "fallback_application_name",
        "keepalives",
        "keepalives_idle",
        "keepalives_interval",
        "keepalives_count",
        "tcp_user_timeout",
        "replication",
        "gssencmode",
        "sslmode",
        "sslnegotiation",
        "sslcompression",
        "sslcert",
        "sslkey",
        "sslkeylogfile",
        "sslpassword",
        "sslcertmode",
        "sslrootcert",
        "sslcrl",
        "sslcrldir",
        "sslsni",
        "requirepeer",
        "ssl_min_protocol_version",
        "ssl_max_protocol_version",
        "min_protocol_version",
        "max_protocol_version",
        "krbsrvname",
        "gsslib",
        "gssdelegation",
        "scram_client_key",
        "scram_server_key",
        "service",
        "target_session_attrs",
        "load_balance_hosts",
        "oauth_issuer",
        "oauth_client_id",
        "oauth_client_secret",
        "oauth_scope",
        "oauth_ca_file",
        "servicefile",
    }
)

# The parameters that have a meaning here, keyed by their lowercase name without underscores, so that JDBC's
# `connectTimeout` is found too. All others configure the application's driver and are ignored.
_PARAMETERS = {
    **{name.replace("_", ""): name for name in (*_LIBPQ, *prisma_url.PARAMETERS, "ssl", "sslfactory", "search_path")},
    "currentschema": "search_path",
    "database": "dbname",
    "username": "user",
}

_SCHEME = re.compile(r"(?:jdbc:)?(?:postgres|postgresql|postgis|pgsql)(?:\+\w+)?", re.IGNORECASE)
_HOST = re.compile(r"(?:\[(?P<ipv6>[^\[\]]+)\]|(?P<name>[^\[\]:]*))(?::(?P<port>[0-9]{0,5}))?")
_ESCAPE = "In a password, write / as %2F, @ as %40, & as %26 and % as %25."


@dataclass(frozen=True, slots=True)
class DatabaseUrl:
    settings: dict[str, str]
    """Keyed by libpq's parameter names, without the password."""
    password: str | None = field(repr=False)
    schema: str | None
    prisma_options: str


def parse_url(text: str) -> DatabaseUrl:
    """Parse a URL, which may be a whole line of a .env file. Raises Refused (BadSpec)."""
    userinfo, rest = _split_userinfo(_without_scheme(unwrap_url(text)))
    location, _, query_text = rest.partition("?")
    authority, _, path = location.partition("#")[0].partition("/")
    query = _parse_query(query_text)
    user, _, password = userinfo.partition(":")

    settings = _libpq_settings(query)
    secret = settings.pop("password", None) or _decode_password(password) or None
    if user:
        settings["user"] = unquote(user)
    if authority:
        if (hosts := _parse_hosts(authority)) is None:
            raise _invalid(f"its host or port is malformed, or the @ before the host is missing. {_ESCAPE}")
        names = ",".join(host for host, _ in hosts)
        settings["host"] = query["host"] if prisma_url.host_parameter_wins(query, names) else names
        if any(port for _, port in hosts):
            settings["port"] = ",".join(port or "5432" for _, port in hosts)
    if database := unquote(path.lstrip("/")):
        settings["dbname"] = database
    if re.search("[\0\ud800-\udfff]", "".join((secret or "", *settings.values()))):
        raise _invalid("it contains a NUL character or bytes that are not UTF-8.")
    schema = query.get("schema") or query.get("search_path", "").partition(",")[0]
    options = query.get("options", "") if prisma_url.has_prisma_parameters(query) else ""
    return DatabaseUrl(settings, secret, schema or None, options)


def with_database(text: str, database: str) -> str:
    """Return the URL of another database on the same server. Raises Refused (BadSpec)."""
    userinfo, rest = _split_userinfo(_without_scheme(unwrap_url(text)))
    location, separator, query = rest.partition("?")
    authority = location.partition("#")[0].partition("/")[0]
    login = f"{userinfo}@" if userinfo else ""
    return f"postgresql://{login}{authority}/{quote(database, safe='')}{separator}{query}"


def public_url(text: str) -> str:
    """Return a URL that psql accepts and that may be shown: without the password, and without Prisma's parameters."""
    settings = parse_url(text).settings
    query = {name: value for name, value in settings.items() if name in ("host", "port", "sslmode", "sslrootcert")}
    authority = f"{quote(settings['user'], safe='')}@" if "user" in settings else ""
    if re.fullmatch(r"[\w.-]+", query.get("host", "")):  # A socket's folder or a list of hosts stays a parameter.
        authority += query.pop("host")
        if "port" in query:
            authority += f":{query.pop('port')}"
    url = f"postgresql://{authority}/{quote(settings.get('dbname', ''), safe='')}"
    return f"{url}?{urlencode(query, safe='/', quote_via=quote)}" if query else url


def _invalid(cause: str) -> Refused:
    return Refused(f"The database URL is invalid: {cause}", reason=Reason.BAD_SPEC)


def _without_scheme(url: str) -> str:
    scheme, separator, rest = url.partition("://")
    if scheme in prisma_url.PROXY_SCHEMES:
        raise Refused(
            f"A {scheme}:// URL points to Prisma's HTTP proxy, not to PostgreSQL. "
            "Use the database's direct postgresql:// URL, which projects often keep in DIRECT_URL.",
            reason=Reason.BAD_SPEC,
        )
    if not separator or not _SCHEME.fullmatch(scheme):
        raise _invalid("it does not begin with postgresql://. Write postgresql://user:password@host:5432/database.")
    return rest


def _split_userinfo(text: str) -> tuple[str, str]:
    """Split `user:password` from the rest, at the last `@` before the parameters."""
    end = _start_of_parameters(text)
    if "@" not in text[:end] and _parse_hosts(text[:end].partition("/")[0]) is None:
        end = len(text)  # What looked like parameters is part of the password.
    userinfo, at, location = text[:end].rpartition("@")
    if "/" in userinfo:
        # For libpq, the first slash starts the database name.
        short_userinfo, short_at, hosts = userinfo.partition("/")[0].rpartition("@")
        if ":" not in userinfo:
            userinfo = short_userinfo
            at = short_at
        elif "/" not in location and _parse_hosts(hosts) is not None:
            raise _invalid(
                f"its last @ may end the password or belong to the database name or a parameter. {_ESCAPE} "
                "Elsewhere, write @ as %40 too."
            )
    return userinfo, text[len(userinfo) + len(at) :]


def _start_of_parameters(text: str) -> int:
    """Return the index of the `?` before the first known parameter, or the length of `text`."""
    for match in re.finditer(r"[?&](\w+)=", text):
        if _known_name(match[1]) and (start := text.rfind("?", 0, match.end())) >= 0:
            return start
    return len(text)


def _parse_hosts(authority: str) -> list[tuple[str, str]] | None:
    """Return each host with its port, which may be empty, or None if one is malformed."""
    hosts = []
    for place in authority.split(","):
        match = _HOST.fullmatch(place)
        if match is None or int(match["port"] or 0) > 65535:
            return None
        hosts.append((match["ipv6"] or unquote(match["name"]), match["port"] or ""))
    return hosts


def _decode_password(text: str) -> str:
    try:
        return unquote(text, errors="strict")
    except UnicodeError:  # The percent signs were meant literally.
        return text


def _known_name(name: str) -> str | None:
    return _PARAMETERS.get(name.lower().replace("_", ""))


def _parse_query(text: str) -> dict[str, str]:
    """Return the known parameters. An unknown TLS parameter is refused, because ignoring it could weaken the checks."""
    has_password = "password=" in text.lower()
    text = (text if has_password else text.partition("#")[0]).strip("&")
    try:
        pairs = parse_qsl(text, keep_blank_values=True, strict_parsing=bool(text))
    except ValueError:
        raise _invalid(f"one of its parameters is not of the form name=value. {_ESCAPE}") from None
    query = {}
    for name, value in pairs:
        if parameter := _known_name(name):
            query[parameter] = value
        elif name.lower().startswith(("ssl", "tls")):
            subject = "one of its TLS parameters" if has_password else f"the TLS parameter {name!r}"
            raise _invalid(
                f"{subject} is unknown. Use libpq's parameters, such as sslmode=verify-full and sslrootcert."
            )
    return query


def _libpq_settings(query: dict[str, str]) -> dict[str, str]:
    query = dict(query)
    if "ssl" in query and "sslmode" not in query:
        # JDBC and node-postgres verify the certificate with `ssl=true`. For asyncpg, the value is an sslmode.
        tls_mode = "require" if query.get("sslfactory", "").endswith("NonValidatingFactory") else "verify-full"
        modes = {"": tls_mode, "true": tls_mode, "1": tls_mode, "false": "disable", "0": "disable"}
        query["sslmode"] = modes.get(query["ssl"].lower(), query["ssl"])
        if query["sslmode"] == "verify-full" and "sslcert" not in query and "PGSSLROOTCERT" not in os.environ:
            query.setdefault("sslrootcert", "system")
    if query.get("sslrootcert") == "system":  # asyncpg would take it for a file name.
        query["sslrootcert"] = prisma_url.system_ca_file()
        query.setdefault("sslmode", "verify-full")
    return {name: value for name, value in prisma_url.to_libpq(query).items() if name in _LIBPQ}
