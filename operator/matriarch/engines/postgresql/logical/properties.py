"""Properties of a database: what CREATE DATABASE and its ALTERs need.

pg_dump leaves the properties of a database out unless it also fixes its name. A restore fills a database of a temporary
name and renames it, so the properties are kept as values and turned into SQL for whichever name is wanted.
"""

from __future__ import annotations

from matriarch.engines.postgresql.logical.fingerprint import literal, quote
from matriarch.engines.postgresql.logical.roles import assignment
from matriarch.engines.postgresql.server import Session
from matriarch.repository.manifest_body import Grant, Properties, Setting


async def read_properties(session: Session, name: str, *, version: int) -> Properties:
    """`version` is server_version_num: the catalogue's columns were renamed in 15, 16 and 17."""
    locale = "datlocale" if version >= 170000 else "daticulocale" if version >= 150000 else "NULL::text"
    rules = "daticurules" if version >= 160000 else "NULL::text"
    provider = "datlocprovider::text" if version >= 150000 else "'c'"
    rows = await session.fetch(
        f"""
        SELECT pg_get_userbyid(datdba) AS owner, pg_encoding_to_char(encoding) AS encoding, {provider} AS provider,
               datcollate AS collate, datctype AS ctype, {locale} AS locale, {rules} AS icu_rules,
               datconnlimit AS connection_limit, shobj_description(oid, 'pg_database') AS comment,
               datacl IS NOT NULL AS has_grants, datistemplate AS template, oid
        FROM pg_catalog.pg_database WHERE datname = $1
        """,  # noqa: S608 - made of constants
        name,
    )
    row = rows[0]
    grants = await session.fetch(
        """
        SELECT CASE WHEN grantee <> 0 THEN pg_get_userbyid(grantee) END AS grantee, privilege_type, is_grantable
        FROM pg_catalog.pg_database, aclexplode(datacl)
        WHERE datname = $1 ORDER BY grantee NULLS FIRST, privilege_type
        """,
        name,
    )
    settings = await session.fetch(
        """
        SELECT CASE WHEN setrole = 0 THEN NULL ELSE pg_get_userbyid(setrole) END AS role, unnest(setconfig) AS item
        FROM pg_catalog.pg_db_role_setting WHERE setdatabase = $1 ORDER BY 1 NULLS FIRST, 2
        """,
        row["oid"],
    )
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
        grants=tuple(
            Grant(grantee=g["grantee"], privilege=g["privilege_type"], grantable=g["is_grantable"]) for g in grants
        )
        if row["has_grants"]
        else None,
        settings=tuple(
            Setting(role=s["role"], name=s["item"].partition("=")[0], value=s["item"].partition("=")[2])
            for s in settings
        ),
        template=row["template"],
    )


def create_sql(properties: Properties, name: str, version: int = 15) -> str:
    """CREATE DATABASE with the same encoding and locale, from template0. `version`: PostgreSQL's, or an earlier one."""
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
    elif p.provider == "c" and version >= 15:  # before there was no other
        options += ["LOCALE_PROVIDER = libc"]
    return f"CREATE DATABASE {quote(name)} WITH {' '.join(options)};"


def properties_sql(properties: Properties, name: str) -> list[str]:
    """Comment, rights and settings; see `last_options` too."""
    database = quote(name)
    statements = []
    if properties.comment:
        statements.append(f"COMMENT ON DATABASE {database} IS {literal(properties.comment)};")
    if properties.grants is not None:
        statements.append(f"REVOKE ALL ON DATABASE {database} FROM PUBLIC;")
        statements.append(f"REVOKE ALL ON DATABASE {database} FROM {quote(properties.owner)};")
        for grant in properties.grants:
            to = "PUBLIC" if grant.grantee is None else quote(grant.grantee)
            option = " WITH GRANT OPTION" if grant.grantable else ""
            statements.append(f"GRANT {grant.privilege} ON DATABASE {database} TO {to}{option};")
    for setting in properties.settings:
        what = f"ROLE {quote(setting.role)} IN DATABASE {database}" if setting.role else f"DATABASE {database}"
        statements.append(f"ALTER {what} SET {assignment(f'{setting.name}={setting.value}')};")
    return statements


def last_options(properties: Properties) -> str:
    """What a restore sets last: nobody else connects before, and PostgreSQL drops no template when it fails."""
    return f"CONNECTION LIMIT {properties.connection_limit} IS_TEMPLATE {str(properties.template).lower()}"


def create_section(properties: Properties, name: str) -> str:
    """The stretch of the SQL text that leads plain psql into a new database of the real name."""
    lines = [f"-- Database {name.splitlines()[0] if name else name}", create_sql(properties, name)]
    lines += properties_sql(properties, name)
    if properties.connection_limit != -1 or properties.template:
        lines.append(f"ALTER DATABASE {quote(name)} {last_options(properties)};")
    # psql reads a conninfo here, in which a quote or backslash is escaped; then its own argument quoting.
    conninfo = "dbname='" + name.replace("\\", "\\\\").replace("'", "\\'") + "'"
    quoted = '"' + conninfo.replace('"', '""') + '"'
    # What the database has set for all who come is in force from there on.
    freed = ("SET default_transaction_read_only = off;", "SET ROLE NONE;")
    return "\n".join((*lines, f"\\connect -reuse-previous=on {quoted}", *freed, ""))
