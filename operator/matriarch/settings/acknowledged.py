"""The one way to acknowledge a risk without Kubernetes: a list of tokens in MATRIARCH_ACKNOWLEDGED.

A token is a kind and what exactly was acknowledged, as in `key:0123456789abcdef`, so it never covers a later case of
that kind. It holds no secret. As a setting, it also reaches containers and new machines.
"""

from __future__ import annotations

from matriarch.common.errors import Refused
from matriarch.settings.project import ACKNOWLEDGED, PROJECT_FILE, Project


def is_acknowledged(project: Project, token: str) -> bool:
    return token in _tokens(project)


def is_acknowledged_now(token: str) -> bool:
    """Read the settings again, so that a running `serve` notices an acknowledgement."""
    return is_acknowledged(readable_project(), token)


def readable_project() -> Project:
    """While the files cannot be read, only the environment counts. A risk must be reported all the same."""
    project = Project.find()
    try:
        project.lookup(ACKNOWLEDGED)
    except Refused:
        return Project(project.root, env_files=())
    return project


def setting_with(project: Project, token: str) -> str:
    """Return the line that acknowledges `token`, and whatever is already acknowledged."""
    return f"{ACKNOWLEDGED}={','.join([*_tokens(project), token])}"


def how_to_acknowledge(project: Project, token: str) -> str:
    setting = project.lookup(ACKNOWLEDGED)
    place = PROJECT_FILE if project.is_initialized else ".env"
    if setting is not None:
        place = setting.file or "the environment"
    return f"set {setting_with(project, token)} in {place}"


def _tokens(project: Project) -> list[str]:
    return (project.get(ACKNOWLEDGED) or "").replace(",", " ").split()
