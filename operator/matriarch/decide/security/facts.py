"""The Kubernetes objects that the security audit examines. What could not be read is empty, and has a note."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

Object = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class SecurityFacts:
    cluster: Object
    now: datetime
    pods: Sequence[Object] = ()
    """The instances and poolers."""
    network_policies: Sequence[Object] | None = None
    """None if they could not be listed."""
    storage_classes: Sequence[Object] = ()
    backups: Sequence[Object] = ()
    databases: Sequence[Object] = ()
    password_secrets: Sequence[Object] = ()
    """Only the `metadata` of each Secret with a password."""
    key_secrets: Sequence[Object] = ()
    """Only the `metadata` of the CA's Secret and of each backup key's."""
    failed_logins: Mapping[str, int] = field(default_factory=dict)
    """By instance, since its Pod started."""
    operator_image: str | None = None
    """The operator's image for the cluster's major version, if it is known."""
    notes: Sequence[str] = ()
