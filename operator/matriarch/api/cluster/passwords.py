"""Passwords from Secrets that the user or another tool owns: `spec.passwords` of a DatabaseCluster."""

from __future__ import annotations

from matriarch.api.model import Model
from matriarch.api.role import PasswordSource


class GivenPassword(Model):
    """A password from your own Secret."""

    secret_key_ref: PasswordSource


class Passwords(Model):
    """Takes passwords from your Secrets, and follows their changes. By default they are generated."""

    owner: GivenPassword | None = None
    """The password of `bootstrap.owner`."""
    superuser: GivenPassword | None = None
    """The password of `postgres`, for `superuserAccess`."""
