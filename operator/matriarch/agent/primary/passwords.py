"""Read the mounted passwords, and check whether the owner's may be set after a promotion.

An agent cannot write Secrets. It reports the result, and the controller records it (`decide/role/promotion.py`).
"""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path

from matriarch.agent.config import ClusterConfig
from matriarch.agent.postgres.bootstrap import Bootstrap
from matriarch.decide.replica_cluster.site import Site
from matriarch.decide.role.promotion import OUTDATED, PROMOTION_KEY, agrees, last_promotion
from matriarch.decide.role.rotation import login_of
from matriarch.postgres import scram
from matriarch.postgres.source_conninfo import is_external

MOUNTS = Path("/etc/matriarch")
OUTDATED_WARNING = (
    "the application's Secret is outdated and not enforced, so the owner keeps its password from before the promotion. "
    "Rotate it with the owner's DatabaseRole, or put the clients' username and password, or a new password, into the "
    "Secret (docs/backup/second-site.md#passwords)"
)


@dataclass(frozen=True, slots=True)
class MountedPasswords:
    username: str | None
    password: str = field(repr=False)
    promotion: str | None  # the promotion for which `password` is valid
    superuser: str | None = field(repr=False)  # None if it is not mounted, or if superuser access is off


@dataclass(frozen=True, slots=True)
class PasswordCheck:
    is_enforced: bool
    record: str = ""  # what the controller should record in the Secret


def read_passwords(config: ClusterConfig) -> MountedPasswords | None:
    """Return None if the application's Secret is not mounted yet."""
    # A rotation replaces all files at once. One resolved folder keeps a password from being read with another's login.
    password_file = (MOUNTS / "app/password").resolve()
    username = _read(password_file.with_name("username"))
    promotion = _read(password_file.with_name(PROMOTION_KEY))
    if (password := _read(password_file)) is None:
        return None
    superuser = _read(MOUNTS / "superuser/password") if config.superuser_access else None
    return MountedPasswords(username, password, promotion, superuser)


async def check_owner_password(
    bootstrap: Bootstrap, config: ClusterConfig, site: Site | None, mounted: MountedPasswords
) -> PasswordCheck:
    promotion = last_promotion(site)
    if promotion is None or mounted.promotion == promotion.id:
        return PasswordCheck(is_enforced=True)
    # The user has chosen the password, or imports a server whose clients then switch to this cluster's Secret.
    if config.replica is not None and (config.replica.gives_owner_password or is_external(config.replica.user)):
        return PasswordCheck(is_enforced=True, record=promotion.id)
    login = login_of(config.owner, mounted.username)
    verifiers = await bootstrap.verifiers(config.owner)
    if agrees(login, mounted.password, verifiers):
        return PasswordCheck(is_enforced=True, record=promotion.id)
    if scram.matches(mounted.password, verifiers.get(login)):
        return PasswordCheck(is_enforced=False)  # Only the owner's DatabaseRole knows which login is in its overlap.
    return PasswordCheck(is_enforced=False, record=OUTDATED)


def _read(path: Path) -> str | None:
    try:
        return path.read_text().strip()
    except FileNotFoundError:
        return None
