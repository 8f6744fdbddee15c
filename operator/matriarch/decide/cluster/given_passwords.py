"""Take the passwords of `spec.passwords` from the user's Secrets. Pure.

The controller copies each password into the generated credentials Secret, which is all that Pods and Jobs read. A
cluster therefore keeps its last password while the user's Secret is missing.
"""

from __future__ import annotations

import base64
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from matriarch.decide.verdict import Verdict


@dataclass(frozen=True, slots=True)
class PasswordReference:
    path: str  # of the field in the spec
    secret: str
    key: str
    role: str
    target: str  # the generated Secret that gets the password


@dataclass(frozen=True, slots=True)
class GivenPasswords:
    values: Mapping[str, str] = field(default_factory=dict, repr=False)  # by generated Secret
    missing: tuple[str, ...] = ()  # a sentence for each reference that yields no password
    warnings: tuple[str, ...] = ()

    @property
    def advice(self) -> tuple[str, ...]:
        unchanged = ["Until that is corrected, an existing password stays in use."] if self.missing else []
        return (*self.missing, *unchanged, *self.warnings)


def resolve(references: Iterable[PasswordReference], secrets: Mapping[str, Mapping[str, Any] | None]) -> GivenPasswords:
    """Return the passwords in `secrets`, where None stands for a missing one. No message quotes a Secret's value."""
    values = {}
    missing = []
    warnings = []
    for reference in references:
        secret = secrets[reference.secret]
        data = (secret or {}).get("data") or {}
        subject = f"{reference.path}: Secret {reference.secret}"
        if secret is None:
            missing.append(f"{subject} does not exist.")
        elif reference.key not in data:
            missing.append(f"{subject} has no key {reference.key}.")
        elif password := _one_line(data[reference.key]):
            values[reference.target] = password
        else:
            missing.append(f"{subject} needs one line of text in its key {reference.key}.")
        # Under another key, the password is one of several, and `username` may belong to any of them.
        if reference.key == "password" and _one_line(data.get("username", "")) not in ("", reference.role):
            warnings.append(f"{subject} has another username, which is ignored: clients log in as {reference.role}.")
    return GivenPasswords(values, tuple(missing), tuple(warnings))


def waiting_verdict(missing: Iterable[str]) -> Verdict:
    """Return the verdict of a new cluster, which must not start with a password that its clients do not have."""
    return Verdict.working("PasswordMissing", f"Waiting for a password. {' '.join(missing)}")


def _one_line(encoded: str) -> str:
    """Decode a value without surrounding white space, as the agents do. It is empty unless it is one line of text."""
    try:
        text = base64.b64decode(encoded).decode().strip()
    except ValueError:
        return ""
    return text if text.isprintable() else ""
