"""Read the Secrets that `spec.passwords` names. They are polled, because only the operator's objects are watched."""

from __future__ import annotations

from collections.abc import Collection

from matriarch.api.cluster.passwords import GivenPassword, Passwords
from matriarch.decide.cluster.facts import Ref
from matriarch.decide.cluster.given_passwords import GivenPasswords, PasswordReference, resolve
from matriarch.kube.client import Kube
from matriarch.resources import names
from matriarch.resources.blueprint import Blueprint


async def read_given_passwords(blueprint: Blueprint, kube: Kube, *, superuser_access: bool) -> GivenPasswords:
    passwords = blueprint.cluster.spec.passwords or Passwords()
    references = []
    if passwords.owner is not None:
        references.append(_reference("owner", passwords.owner, blueprint.defaults.owner, blueprint.app_secret))
    if passwords.superuser is not None and superuser_access:
        references.append(_reference("superuser", passwords.superuser, "postgres", blueprint.superuser_secret))
    secrets = {ref.secret: await kube.get("Secret", blueprint.namespace, ref.secret) for ref in references}
    return resolve(references, secrets)


def _reference(name: str, given: GivenPassword, role: str, target: str) -> PasswordReference:
    source = given.secret_key_ref
    return PasswordReference(f"spec.passwords.{name}", source.name, source.key or "password", role, target)


def ownership_conflicts(blueprint: Blueprint, labelled: Collection[Ref]) -> list[str]:
    """Return an error for each named Secret that has the cluster's label, and so may be deleted with the cluster."""
    return [
        f"spec.passwords: Secret {name} belongs to this cluster, which writes it and may delete it; name another, or "
        f"recreate it without the label {names.CLUSTER_LABEL}"
        for name in sorted(blueprint.cluster.password_sources)
        if Ref("Secret", name) in labelled
    ]
