"""Decide whether a generated password may be set after the promotion of a replica cluster. Pure.

The data of a promoted cluster has the passwords of the other site, where they may have been rotated or revoked. Setting
this site's older password would lock the clients out, and could revive one that has leaked.

A generated Secret therefore records the promotion for which it is valid, and only then is it enforced. It gets that
record when it agrees with PostgreSQL, or when it gets a new password. Each promotion outdates all records at once, so
nothing has to be written while a cluster follows its source.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from matriarch.common.digests import short_digest
from matriarch.decide.replica_cluster.site import Site
from matriarch.decide.role.rotation import login_roles
from matriarch.postgres import scram

PROMOTION_KEY = "promotion"
"""The Secret's entry for the record. It is no annotation, because an agent sees only the mounted entries."""
OUTDATED = "outdated"
"""The record of a Secret that disagrees with PostgreSQL. A site switchover does not copy such a Secret."""

Verifiers = Mapping[str, str]
"""The stored passwords of one role and its login roles, by name. Those without a password are absent."""


@dataclass(frozen=True, slots=True)
class Promotion:
    id: str
    is_forced: bool


def last_promotion(site: Site | None) -> Promotion | None:
    """Return the cluster's latest promotion, or None if it never had one. A demotion does not change it."""
    if site is None or not (site.spent or site.forced):
        return None
    return Promotion(short_digest(" ".join((site.forced, *site.spent))), is_forced=bool(site.forced))


def agrees(username: str, password: str, verifiers: Verifiers, *, previous: str | None = None) -> bool:
    """Return whether enforcing a Secret would change no password. `previous` is its login in an overlap.

    A working password is not enough. It may be in its overlap, and enforcing it would revoke its successor.
    """
    return scram.matches(password, verifiers.get(username)) and verifiers.keys() <= {username, previous}


def login_in_use(role: str, username: str, password: str, verifiers: Verifiers) -> str:
    """Return the login that clients most likely use, given the credentials of an outdated Secret.

    Two logins have a password during an overlap. The role itself precedes its login roles, and a password that the
    outdated Secret knows precedes one that it does not know.
    """
    logins = [login for login in (role, *login_roles(role)) if login in verifiers]
    if len(logins) > 1 and scram.matches(password, verifiers.get(username)):
        logins.remove(username)
    return logins[-1]
