"""Name the command that installs PostgreSQL's programs on this operating system."""

from __future__ import annotations

import platform
import sys
from collections.abc import Sequence
from dataclasses import dataclass

_DOWNLOADS = "https://www.postgresql.org/download/"
_ADD_REPOSITORY = f"first add the repository from {_DOWNLOADS}"


@dataclass(frozen=True, slots=True)
class _Packages:
    """The names of a system's packages, in which {0} stands for the major version."""

    install: str
    client: str
    server: str  # with the client programs and the standard extensions
    if_unknown: str = f"see {_DOWNLOADS}"


_DNF = _Packages(
    "sudo dnf install",
    client="postgresql{0} postgresql{0}-contrib",
    server="postgresql{0}-server postgresql{0}-contrib",
    if_unknown=_ADD_REPOSITORY,
)
_PACKAGES = {
    "darwin": _Packages("brew install", client="postgresql@{0}", server="postgresql@{0}"),
    "debian": _Packages(
        "sudo apt install",
        client="postgresql-client-{0}",
        server="postgresql-{0}",
        if_unknown="first run `sudo apt install postgresql-common && "
        "sudo /usr/share/postgresql-common/pgdg/apt.postgresql.org.sh`",
    ),
    "fedora": _DNF,
    "rhel": _DNF,
    "suse": _Packages("sudo zypper install", _DNF.client, _DNF.server, _ADD_REPOSITORY),
    "alpine": _Packages("apk add", client="postgresql{0}-client", server="postgresql{0} postgresql{0}-contrib"),
    "arch": _Packages("sudo pacman -S", client="postgresql", server="postgresql"),
}


def system_names() -> list[str]:
    """Return the name of this system, and then those of the systems that it derives from."""
    try:
        release = platform.freedesktop_os_release()
    except OSError:
        return [sys.platform]
    return [release["ID"], *release.get("ID_LIKE", "").split()]


def install_advice(systems: Sequence[str], major: int, *, server: bool) -> str:
    """Return how to install the client programs of a version, or its server. Pure."""
    packages = next((_PACKAGES[name] for name in systems if name in _PACKAGES), None)
    if packages is None:
        return f"Install PostgreSQL {major} from {_DOWNLOADS}, and put its programs on the PATH."
    names = (packages.server if server else packages.client).format(major)
    return f"Run `{packages.install} {names}`. If that version is not offered, {packages.if_unknown}."
