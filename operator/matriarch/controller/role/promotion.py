"""Keep the replicated passwords of a promoted replica cluster. The rule is in `decide/role/promotion.py`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from matriarch.api.role import ROTATE, DatabaseRole
from matriarch.common import pki
from matriarch.common.errors import Unavailable
from matriarch.controller.env import Env
from matriarch.controller.role.catalog import read_roles
from matriarch.controller.role.server import Connect
from matriarch.controller.role.spec import Cluster
from matriarch.decide.ha import lease_codec
from matriarch.decide.objects import secret_data
from matriarch.decide.role.promotion import OUTDATED, PROMOTION_KEY, Promotion, Verifiers, last_promotion
from matriarch.decide.role.rotation import login_roles
from matriarch.decide.verdict import Verdict
from matriarch.kube.client import Object


@dataclass(frozen=True, slots=True)
class Promoted:
    """The latest promotion of a cluster, and the passwords that it has now."""

    promotion: Promotion
    verifiers: Mapping[str, str] = field(repr=False)

    def verifiers_of(self, role: str) -> Verifiers:
        return {login: self.verifiers[login] for login in (role, *login_roles(role)) if login in self.verifiers}


async def read_promoted(env: Env, cluster: Cluster, connect: Connect) -> Promoted | None:
    """Return None for a cluster that was never promoted. Raises Unavailable.

    The Lease decides, because `spec.replica` can be removed after a promotion.
    """
    lease = await env.kube.get("Lease", cluster.namespace, cluster.name)
    try:
        site = lease_codec.from_manifest(lease).state.site if lease is not None else None
    except ValueError as error:
        raise Unavailable(str(error)) from error
    if (promotion := last_promotion(site)) is None:
        return None
    async with connect(cluster.database) as connection:
        roles = await read_roles(connection)
    return Promoted(promotion, {name: role.verifier for name, role in roles.items() if role.verifier is not None})


async def report_outdated(env: Env, role: DatabaseRole, name: str, secret: Object | None) -> Verdict:
    """Record in the Secret, if it exists, that it is outdated. Return the role's verdict."""
    if secret is not None and pki.text(secret, PROMOTION_KEY) != OUTDATED:
        metadata = secret["metadata"]
        merge = {
            "metadata": {"resourceVersion": metadata["resourceVersion"]},
            "data": secret_data({PROMOTION_KEY: OUTDATED}),
        }
        await env.kube.patch("Secret", metadata["namespace"], name, merge)
    return Verdict.stalled(
        "SecretOutdated",
        f"Role {role.spec.name} keeps the passwords that it had before the promotion of {role.spec.cluster}, and "
        f"Secret {name} is not known to have the current one. Rotate the password to get a working Secret: "
        f'kubectl annotate --overwrite dbrole {role.metadata.name} {ROTATE}="$(date +%s)"',
    )
