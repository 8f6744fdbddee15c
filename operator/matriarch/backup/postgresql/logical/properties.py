"""Read the properties of a database and turn them into CREATE DATABASE and ALTER statements.

pg_dump includes these properties only together with a fixed database name. A restore loads a database under a temporary
name and then renames it, so the properties are stored as values and rendered as SQL for any name.
"""

from __future__ import annotations

from matriarch.postgres.conninfo import conninfo_value
from matriarch.postgres.sql import literal, quote
from matriarch.repository.manifest_body import Grant, Properties, Setting
from matriarch.sql import grants
from matriarch.sql.roles import StoredSetting, read_stored_settings
from matriarch.sql.server import Session


async def read_properties(session: Session, name: str, *, version: int) -> Properties:
    """Read a database's properties. `version` is server_version_num: the catalog changed in 15, 16 and 17."""
    if version >= 170000:
        locale = "datlocale"
    elif version >= 150000:
        locale = "daticulocale"
    else:
        locale = "NULL::text"
    rules = "daticurules" if version >= 160000 else "NULL::text"
    provider = "datlocprovider::text" if version >= 150000 else "'c'"
    rows = await session.fetch(
        f"""
        SELECT pg_get_userbyid(datdba) AS owner, pg_encoding_to_char(encoding) AS encoding, {provider} AS provider,
               datcollate AS collate, datctype AS ctype, {locale} AS locale, {rules} AS icu_rules,
               datconnlimit AS connection_limit, shobj_description(oid, 'pg_database') AS comment,
               datacl IS NOT NULL AS has_grants, datistemplate AS template
        FROM pg_catalog.pg_database WHERE datname = $1
        """,  # noqa: S608 - made of constants
        name,
    )
    row = rows[0]
    privileges = tuple(
        Grant(grantee=stored.grantee, privilege=stored.privilege, grantable=stored.grantable)
        for stored in await grants.read_grants(session, grants.ON_DATABASES, "datname = $1", name)
    )
    settings = sorted(await read_stored_settings(session, [name]))
    return Properties(
        owner=row["owner"],
        encoding=row["encoding"],
        provider=row["provider"],
        collate=row["collate"],
        ctype=row["ctype"],
        locale=row["locale"],
        icu_rules=row["icu_rules"],
        connection_limit=row["connection_limit"],
        comment=row["comment"],
        grants=privileges if row["has_grants"] else None,
        settings=tuple(Setting(role=stored.role or None, name=stored.name, value=stored.value) for stored in settings),
        template=row["template"],
    )


def create_sql(properties: Properties, name: str, version: int = 15) -> str:
    """Return CREATE DATABASE from template0 with the same encoding and locale.

    `version` is the major version of the target server. An earlier version is also safe.
    """
    p = properties
    options = [
        f"OWNER = {quote(p.owner)}",
        "TEMPLATE = template0",
        f"ENCODING = {literal(p.encoding)}",
        f"LC_COLLATE = {literal(p.collate)}",
        f"LC_CTYPE = {literal(p.ctype)}",
    ]
    if p.provider == "i":
        options += ["LOCALE_PROVIDER = icu", f"ICU_LOCALE = {literal(p.locale or '')}"]
        if p.icu_rules:
            options.append(f"ICU_RULES = {literal(p.icu_rules)}")
    elif p.provider == "b":
        options += ["LOCALE_PROVIDER = builtin", f"BUILTIN_LOCALE = {literal(p.locale or 'C')}"]
    elif p.provider == "c" and version >= 15:  # Earlier versions have only the libc provider.
        options += ["LOCALE_PROVIDER = libc"]
    return f"CREATE DATABASE {quote(name)} WITH {' '.join(options)};"


def properties_sql(properties: Properties, name: str) -> list[str]:
    """Return the statements that set the comment, privileges and settings. See also `last_options`."""
    database = quote(name)
    statements = []
    if properties.comment:
        statements.append(f"COMMENT ON DATABASE {database} IS {literal(properties.comment)};")
    if properties.grants is not None:
        statements.append(f"REVOKE ALL ON DATABASE {database} FROM PUBLIC;")
        statements.append(f"REVOKE ALL ON DATABASE {database} FROM {quote(properties.owner)};")
        for saved in properties.grants:
            grant = grants.Grant(f"DATABASE {database}", saved.grantee, saved.privilege, saved.grantable)
            statements.append(f"{grant.grant_sql()};")
    settings = (StoredSetting(saved.role or "", name, saved.name, saved.value) for saved in properties.settings)
    return statements + [f"{setting.set_sql()};" for setting in settings]


def last_options(properties: Properties) -> str:
    """Return the ALTER DATABASE options that a restore sets last.

    Clients must not connect earlier, and a failed restore could not drop a database that is marked as a template.
    """
    return f"CONNECTION LIMIT {properties.connection_limit} IS_TEMPLATE {str(properties.template).lower()}"


def create_section(properties: Properties, name: str) -> str:
    """Return the `create` section of the dump, which makes psql create the database by its real name and connect."""
    title = name.splitlines()[0] if name else ""  # A line break would end the comment.
    lines = [f"-- Database {title}"]
    if name != "postgres":  # Every server has that one.
        lines.append(create_sql(properties, name))
    lines += properties_sql(properties, name)
    if properties.connection_limit != -1 or properties.template:
        lines.append(f"ALTER DATABASE {quote(name)} {last_options(properties)};")
    # psql parses this as a conninfo. Escape quotes and backslashes for that, then apply psql's argument quoting.
    conninfo = "dbname=" + conninfo_value(name)
    quoted = quote(conninfo)
    # The database's own settings apply after connecting, so override those that would break the load.
    overrides = ("SET default_transaction_read_only = off;", "SET ROLE NONE;")
    return "\n".join((*lines, f"\\connect -reuse-previous=on {quoted}", *overrides, ""))
