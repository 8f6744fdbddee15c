"""Decide which roles of restored data must not log in, because their DatabaseRole has been deleted.

A backup cannot know what happened after it, so the controller records each deletion outside the database. That record
is lost with its namespace. A role with `deletionPolicy: Delete` therefore also has a mark in its comment, and a marked
role that no resource accounts for counts as deleted.

A disabled role keeps its password and privileges, and a DatabaseRole that is applied later enables it again.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime

from matriarch.decide.role.rotation import login_roles

VARIABLE = "MATRIARCH_DELETED_ROLES"
"""Gives a Restore's Job its `DeletedRoles`. The Job's image may be older, and would reject a field in its payload."""
_MAX_LISTED = 10


@dataclass(frozen=True, slots=True)
class DeletedRoles:
    """What the controller knows about the roles of a Restore's source and target."""

    dropped: Mapping[str, datetime]
    kept: frozenset[str]  # These have a resource, or their last one had the policy Retain.

    def to_json(self) -> str:
        dropped = {name: time.isoformat() for name, time in self.dropped.items()}
        return json.dumps({"dropped": dropped, "kept": sorted(self.kept)}, sort_keys=True)

    @staticmethod
    def from_json(text: str) -> DeletedRoles:
        fields = json.loads(text)
        dropped = {name: datetime.fromisoformat(time) for name, time in fields["dropped"].items()}
        return DeletedRoles(dropped, frozenset(fields["kept"]))


def roles_to_disable(deleted: DeletedRoles, marked: Iterable[str], data_time: datetime) -> set[str]:
    """Return the roles that must not log in, whether the data has them or not.

    Data from after a deletion can have a role of that name only if it was created again, which is another role.
    """
    dropped_later = {name for name, time in deleted.dropped.items() if time >= data_time}
    return with_logins(dropped_later | (set(marked) - deleted.kept))


def with_logins(roles: Iterable[str]) -> set[str]:
    return {name for role in roles for name in (role, *login_roles(role))}


def disabled_warnings(names: Sequence[str]) -> list[str]:
    if not names:
        return []
    more = f" and {len(names) - _MAX_LISTED} more" if len(names) > _MAX_LISTED else ""
    message = (
        "The restored logins of roles whose DatabaseRole was deleted with deletionPolicy Delete are disabled: "
        f"{', '.join(names[:_MAX_LISTED])}{more}. A DatabaseRole for this cluster enables such a role again."
    )
    return [message]
