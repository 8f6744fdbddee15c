"""Keep a Restore's Job from bringing back the login of a deleted DatabaseRole. See `decide/role/deleted.py`.

The restored roles also lose their marks, which describe the source's resources. Those of the target mark them again.
Outside a Restore's Job nothing is known about resources, and the roles stay as they are in the backup.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection
from datetime import datetime

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason
from matriarch.decide.role.deleted import VARIABLE, DeletedRoles, disabled_warnings, roles_to_disable
from matriarch.postgres.role_mark import MARK
from matriarch.sql.deleted_roles import disable_logins, disable_sql, remove_marks
from matriarch.sql.server import Server
from matriarch.sql.sessions import DRIVER_ERRORS

_ROLE = r'ROLE "(?P<role>(?:[^"]|"")+)"'
_MARKED = re.compile(rf"^(?P<start> *COMMENT ON {_ROLE} IS E?'){re.escape(MARK)} ?", re.MULTILINE)
_LOGIN = re.compile(rf"^ *CREATE {_ROLE} WITH [A-Z ]*\bLOGIN\b", re.MULTILINE)


async def disable_recovered(server: Server, data_time: datetime) -> list[str]:
    """Disable the deleted roles on a recovered server that has no clients yet. Return warnings."""
    if (deleted := _from_controller()) is None:
        return []
    try:
        async with server.session("template1", name="matriarch restore") as session, session.transaction():
            marked = await remove_marks(session)
            return disabled_warnings(await disable_logins(session, roles_to_disable(deleted, marked, data_time)))
    except DRIVER_ERRORS as error:
        raise Unavailable(
            f"Cannot disable the deleted roles: {safe_error_text(error)}", reason=Reason.TARGET_UNAVAILABLE
        ) from None


def disable_in_dump(text: bytes, existing: Collection[str], data_time: datetime) -> tuple[bytes, list[str]]:
    """Adapt the roles' SQL, which is loaded in one transaction. Return it, and warnings.

    An `existing` role is not restored, so it is left alone.
    """
    if (deleted := _from_controller()) is None:
        return text, []
    sql = text.decode()
    restored_logins = _roles(_LOGIN, sql) - set(existing)
    names = sorted(restored_logins & roles_to_disable(deleted, _roles(_MARKED, sql), data_time))
    sql = _MARKED.sub(r"\g<start>", sql)
    sql += "".join(f"\n{disable_sql(name)};\n" for name in names)
    return sql.encode(), disabled_warnings(names)


def _roles(pattern: re.Pattern[str], sql: str) -> set[str]:
    return {match["role"].replace('""', '"') for match in pattern.finditer(sql)}


def _from_controller() -> DeletedRoles | None:
    text = os.environ.get(VARIABLE)
    return DeletedRoles.from_json(text) if text else None
