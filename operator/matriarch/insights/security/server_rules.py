"""Security rules for a whole PostgreSQL server: TLS, authentication, roles and the version. Pure."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator, Sequence

from matriarch.decide.role.rotation import acting_role
from matriarch.insights.security.facts import HbaRule, PlainSessions, Role, ServerSettings
from matriarch.postgres.minimum_versions import MINIMUM_MINORS, outdated_server
from matriarch.postgres.sql import quote
from matriarch.postgres.version import from_number
from matriarch.reports.insights import Finding, Value

_ANY_NETMASK = {"0.0.0.0": 4, "::": 6}  # noqa: S104 - netmasks, by IP version


def _is_loopback(address: str) -> bool:
    try:
        return ipaddress.ip_address(address).is_loopback
    except ValueError:
        return address in ("localhost", "samehost")


def tls_disabled(settings: ServerSettings) -> Iterator[Finding]:
    addresses = [address.strip() for address in settings.listen_addresses.split(",") if address.strip()]
    if addresses and not settings.ssl:
        yield Finding(
            "tls-disabled",
            "info" if all(map(_is_loopback, addresses)) else "critical",
            "ssl",
            "The server does not offer TLS",
            "Set ssl_cert_file, ssl_key_file and ssl = on, and reload the server.",
            {"listenAddresses": settings.listen_addresses},
        )


def _rule_text(rule: HbaRule) -> str:
    address = "/".join(filter(None, (rule.address, rule.netmask)))
    fields = (rule.type, ",".join(rule.databases), ",".join(rule.users), address, rule.method)
    return " ".join(filter(None, fields))


def hba_rules(rules: Sequence[HbaRule]) -> Iterator[Finding]:
    for index, rule in enumerate(rules):
        if rule.method == "reject":
            continue
        is_local = rule.type == "local" or (_is_loopback(rule.address or "") and rule.netmask not in _ANY_NETMASK)
        subject = f"pg_hba.conf:{rule.line}"
        evidence: dict[str, Value] = {"rule": _rule_text(rule)}
        if rule.method == "trust":
            safe_method = "peer" if rule.type == "local" else "scram-sha-256"
            yield Finding(
                "trust-authentication",
                "warning" if is_local else "critical",
                subject,
                f"Line {rule.line} of pg_hba.conf admits clients without authentication",
                f"Change its method to {safe_method}, and reload the server.",
                evidence,
            )
        may_be_plain = not is_local and rule.type in ("host", "hostnossl", "hostnogssenc")
        if may_be_plain and not any(_rejects_plain_clients(earlier, rule) for earlier in rules[:index]):
            yield Finding(
                "tls-not-required",
                "critical" if rule.method == "password" else "warning",  # that method sends the password itself
                subject,
                f"Line {rule.line} of pg_hba.conf admits clients without TLS",
                "Change its type to hostssl. In a DatabaseCluster, the line comes from spec.pgHba.",
                evidence,
            )


def _rejects_plain_clients(earlier: HbaRule, rule: HbaRule) -> bool:
    """Return whether `earlier` rejects every client without TLS that `rule` would admit."""
    if earlier.method != "reject" or earlier.type not in ("host", "hostnossl"):
        return False
    family = None
    if rule.netmask:
        family = 6 if ":" in rule.netmask else 4
    covers_address = (
        earlier.address == "all"
        or (earlier.address, earlier.netmask) == (rule.address, rule.netmask)
        or _ANY_NETMASK.get(earlier.netmask or "", 0) == family
    )
    databases = set(rule.databases) - set(earlier.databases)
    covers_databases = not databases or ("all" in earlier.databases and "replication" not in databases)
    covers_users = "all" in earlier.users or set(rule.users) <= set(earlier.users)
    return covers_address and covers_databases and covers_users


def plain_sessions(groups: Sequence[PlainSessions]) -> Iterator[Finding]:
    for group in groups:
        yield Finding(
            "session-without-tls",
            "info" if _is_loopback(group.address) else "warning",
            f"{group.role}@{group.address}",
            f"Role {group.role} is connected from {group.address} without TLS",
            "Set sslmode=verify-full in that client, then admit only hostssl in pg_hba.conf.",
            {"sessions": group.count},
        )


def _is_matriarch_role(role: Role) -> bool:
    """Matriarch's roles log in with certificates. One with a password is audited like any other role."""
    return role.name.startswith("matriarch_") and role.password in ("none", "unknown")


def superusers(roles: Sequence[Role]) -> Iterator[Finding]:
    for role in roles:
        if not role.is_superuser or _is_matriarch_role(role):
            continue
        if not role.is_bootstrap:
            in_use = any(login.is_connected and role.name in (login.name, acting_role(login.name)) for login in roles)
            fix = "Grant it only the privileges that it needs. A superuser can run programs on the server."
            if in_use:
                fix += " It has sessions now, so test their application without SUPERUSER first."
            yield Finding(
                "superuser",
                "warning",
                role.name,
                f"Role {role.name} is a superuser",
                fix,
                {"canLogin": role.can_login},
                None if in_use else f"ALTER ROLE {quote(role.name)} NOSUPERUSER;",
            )
        elif role.password in ("md5", "scram"):
            yield Finding(
                "superuser-password",
                "info",
                role.name,
                f"The superuser {role.name} has a password",
                "Keep it out of applications. In a DatabaseCluster, remove spec.superuserAccess if it is not needed.",
            )


def _rotated_roles(roles: Sequence[Role]) -> set[str]:
    """Return the rotated roles and their login roles. Outside an overlap, only one of the three has a password."""
    logins = [role for role in roles if role.name != acting_role(role.name) and acting_role(role.name) in role.groups]
    return {name for login in logins for name in (login.name, acting_role(login.name))}


def _may_log_in_otherwise(role: Role, rules: Sequence[HbaRule]) -> bool:
    """Return whether a rule may admit the role without a stored password. Patterns count, except for Matriarch's."""
    if role.is_connected:
        return True
    names = {"all", role.name, *(f"+{group}" for group in role.groups)}
    for rule in rules:
        if rule.method in ("reject", "password", "md5", "scram-sha-256"):
            continue
        for user in rule.users:
            is_pattern = user.startswith("/") and not user.startswith("/^matriarch_")
            if user in names or is_pattern:
                return True
    return False


def passwords(roles: Sequence[Role], rules: Sequence[HbaRule]) -> Iterator[Finding]:
    rotated = _rotated_roles(roles)
    for role in roles:
        change = "Set a long random password with \\password in psql, or in the role's Secret if it has one."
        if role.is_guessable:  # Which guess matched is not reported, because that would reveal the password.
            title = f"The password of {role.name} is easy to guess"
            yield Finding("weak-password", "critical", role.name, title, change, {"superuser": role.is_superuser})
        if role.password == "md5":  # noqa: S105 - the kind of verifier
            title = f"The password of {role.name} is stored as an MD5 hash"
            fix = f"{change} password_encryption must be scram-sha-256."
            yield Finding("md5-password", "warning", role.name, title, fix)
        if role.password == "none" and not (role.is_bootstrap or _is_matriarch_role(role) or role.name in rotated):  # noqa: S105
            yield Finding(
                "no-password",
                "info",
                role.name,
                f"Role {role.name} may log in, but has no password",
                "Unless it logs in by certificate or another method, set a password or take away its login.",
                sql=None if _may_log_in_otherwise(role, rules) else f"ALTER ROLE {quote(role.name)} NOLOGIN;",
            )


def outdated_version(settings: ServerSettings, notes: list[str]) -> Iterator[Finding]:
    version = from_number(settings.version_number)
    if version.major < min(MINIMUM_MINORS):
        title = f"PostgreSQL {version.major} no longer receives security fixes"
        fix = "Upgrade to a supported major version, for example with `matriarch move`."
        yield Finding("unsupported-version", "critical", "postgresql", title, fix, {"version": str(version)})
    elif version.major not in MINIMUM_MINORS:
        notes.append(f"Not checked: the minor version. This release knows no releases of PostgreSQL {version.major}.")
    elif outdated := outdated_server(version):
        yield Finding(
            "outdated-version",
            "warning",
            "postgresql",
            f"PostgreSQL {version} lacks the fixes of {outdated.minimum.version}",
            "Install the newest minor release and restart. For a DatabaseCluster, upgrade the operator or spec.image.",
            {"version": str(version), "newestKnown": outdated.minimum.version},
        )
