"""Plan and write the Secret of a DatabaseRole.

The Secret is the only record of the password. It is written after PostgreSQL has accepted that password, so that it
never holds credentials that do not work yet. It has no owner, because the role outlives the resource by default.
"""

from __future__ import annotations

import hashlib
import json
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta

from matriarch.api.role import DEFAULT_OVERLAP_MINUTES, ROTATE, DatabaseRole, Password
from matriarch.common import pki
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.text_limits import MAX_SHORT_TEXT
from matriarch.controller.cluster.objects.desired import password_of
from matriarch.controller.env import Env
from matriarch.controller.role.promotion import Promoted
from matriarch.controller.role.spec import Cluster
from matriarch.decide.objects import labels_of, rfc3339, secret_data
from matriarch.decide.role.facts import Credentials
from matriarch.decide.role.promotion import PROMOTION_KEY, agrees, login_in_use
from matriarch.decide.role.rotation import PasswordState, RotationPolicy, login_of, next_state
from matriarch.kube.client import Object
from matriarch.resources import names, role_secret, secrets
from matriarch.resources.members import home_service
from matriarch.resources.role_secret import ROLE, STATE

_STATE_KEYS = ("username", "changedAt", "previous", "request")


@dataclass(frozen=True, slots=True)
class SecretPlan:
    name: str
    found: Object | None = field(repr=False)
    credentials: Credentials
    state: PasswordState
    policy: RotationPolicy
    data: dict[str, str] = field(repr=False)

    @property
    def rotates(self) -> bool:
        return self.state.previous is not None and self.state.username != pki.text(self.found, "username")


def secret_name(role: DatabaseRole, cluster: Cluster) -> str:
    return cluster.app_secret if role.spec.name == cluster.owner else role_secret.name_of(role.metadata.name)


def belongs_to(secret: Object, role: DatabaseRole, cluster: Cluster) -> bool:
    if role.spec.name == cluster.owner:
        return labels_of(secret).get(names.CLUSTER_LABEL) == cluster.name
    return role_secret.is_for(secret, cluster.name, role.spec.name)


def rotation_request(role: DatabaseRole) -> str | None:
    """Return the value of the annotation. It is ignored if the role has no generated password."""
    if role.spec.login is False or (role.spec.password and role.spec.password.secret_key_ref):
        return None
    return role.metadata.annotations.get(ROTATE, "")[:MAX_SHORT_TEXT] or None


def plan_secret(
    role: DatabaseRole,
    cluster: Cluster,
    application: Object,
    existing: dict[str, Object | None],
    promoted: Promoted | None,
    now: datetime,
) -> SecretPlan | None:
    """Decide the role's credentials. The hosts and the CA come from `application`, the cluster's own Secret.

    Return None if the role keeps the passwords from before a promotion, which its Secret may not have.
    Raises Refused if the Secret belongs to someone else, and Unavailable while the user's password is missing.
    """
    name = secret_name(role, cluster)
    settings = role.spec.password or Password()
    secret = existing[name]
    if secret is not None and not belongs_to(secret, role, cluster):
        message = f"Secret {name} was not created for this role. Delete it, or rename the DatabaseRole."
        raise Refused(message, reason="NameTaken")
    policy = RotationPolicy(
        timedelta(minutes=DEFAULT_OVERLAP_MINUTES if settings.overlap_minutes is None else settings.overlap_minutes),
        timedelta(days=settings.rotate_every_days) if settings.rotate_every_days else None,
        rotation_request(role),
    )
    password = password_of(secret)
    before = _stored_state(secret, role.spec.name, now) if secret is not None and password else None
    if promoted is not None and _predates_promotion(role, cluster, secret, promoted):
        if not promoted.verifiers_of(role.spec.name):
            before = None  # The other site may have revoked this password, so a new one is generated.
        elif (before := _state_after_promotion(role, before, password, policy, promoted, now)) is None:
            return None
    if before is not None and policy.request == handled_request(role):
        # A site switchover copies the Secret with the last request of the other site, whose annotation differs.
        before = replace(before, request=policy.request)
    state = next_state(role.spec.name, before, policy, now) if before else None
    if (source := settings.secret_key_ref) is not None:
        given = pki.text(existing[source.name], source.key or "password").strip()
        if not given or not given.isprintable():
            message = f"Waiting for one line of text in the key {source.key or 'password'} of Secret {source.name}."
            raise Unavailable(message, reason="PasswordMissing")
        if state is None or state.username != role.spec.name:
            state = PasswordState(role.spec.name, now, state.username if state else None)
        elif given != password:
            state = replace(state, changed_at=now)
        password = given
    elif state is None or before is None or state.username != before.username:
        state = state or PasswordState(role.spec.name, now, request=policy.request)
        password = pki.new_password()
    data = secrets.credential_data(
        cluster.name,
        cluster.namespace,
        secrets.Login(state.username, password, role.spec.database or cluster.database),
        pki.text(application, "ca.crt"),
        secrets.pooler_suffixes(application),
        home_service(cluster.name) if "home-uri" in application["data"] else None,
        primary_only=secrets.is_primary_only(application),
    )
    if promoted is not None:
        data |= secret_data({PROMOTION_KEY: promoted.promotion.id})
    is_new = state != before or data["uri"] != (secret or {}).get("data", {}).get("uri")
    # A pooler logs in with keys that it derives from the verifier. A repaired password must have the same verifier.
    salt = hashlib.sha256(f"{cluster.uid}/{state.username}".encode()).digest()[:16]
    credentials = Credentials(state.username, password, salt, state.previous, is_new)
    return SecretPlan(name, secret, credentials, state, policy, data)


def handled_request(role: DatabaseRole) -> str | None:
    return role.status.password.rotation_request if role.status.password is not None else None


def _predates_promotion(role: DatabaseRole, cluster: Cluster, secret: Object | None, promoted: Promoted) -> bool:
    """Return whether the role has a generated password that is not yet known to be valid since the promotion."""
    is_given = role.spec.password is not None and role.spec.password.secret_key_ref is not None
    if is_given or (role.spec.name == cluster.owner and cluster.gives_owner_password):
        return False
    if cluster.has_external_source:
        return False  # This was an import, after which clients use this cluster's Secrets.
    if secret is None:
        return role.status.secret is None  # Deleting the Secret asks for a new password, as in any cluster.
    return pki.text(secret, PROMOTION_KEY) != promoted.promotion.id


def _state_after_promotion(
    role: DatabaseRole,
    stored: PasswordState | None,
    password: str,
    policy: RotationPolicy,
    promoted: Promoted,
    now: datetime,
) -> PasswordState | None:
    """Return the state from which to continue, or None if the Secret is outdated and no rotation is requested."""
    name = role.spec.name
    verifiers = promoted.verifiers_of(name)
    # A resource that is applied after the promotion may bring a request that the other site has carried out.
    handled = handled_request(role) if role.status.password is not None else policy.request
    if stored is not None:
        # Before a failover, the other site may have given the previous login the newest password.
        has_overlap = not promoted.promotion.is_forced and now < stored.changed_at + policy.overlap
        if agrees(stored.username, password, verifiers, previous=stored.previous if has_overlap else None):
            return replace(stored, request=handled)
    if policy.request in (None, handled):
        return None
    # The rotation starts from the replicated login, so that its clients get the overlap.
    username = stored.username if stored is not None else name
    return PasswordState(login_in_use(name, username, password, verifiers), now, request=handled)


async def write_secret(env: Env, role: DatabaseRole, cluster: Cluster, plan: SecretPlan) -> None:
    """Create or update the Secret, unless it is up to date. Raises Conflict if it has changed since it was read."""
    state = plan.state
    stored = [state.username, rfc3339(state.changed_at), state.previous, state.request]
    annotations = {ROLE: role.spec.name, STATE: json.dumps(dict(zip(_STATE_KEYS, stored, strict=True)))}
    if plan.found is None:
        await env.kube.create(role_secret.manifest(plan.name, cluster.namespace, cluster.name, annotations, plan.data))
        return
    present = plan.found.get("data") or {}
    metadata = plan.found["metadata"]
    data: dict[str, str | None] = {key: value for key, value in plan.data.items() if present.get(key) != value}
    data |= {key: None for key in present if key.startswith("pooler") and key not in plan.data}
    if data or not annotations.items() <= (metadata.get("annotations") or {}).items():
        merge = {"metadata": {"resourceVersion": metadata["resourceVersion"], "annotations": annotations}, "data": data}
        await env.kube.patch("Secret", cluster.namespace, plan.name, merge)


def _stored_state(secret: Object, role: str, now: datetime) -> PasswordState:
    """Read the state from the Secret. Without a record, the password is as old as the Secret."""
    metadata = secret["metadata"]
    username = login_of(role, pki.text(secret, "username"))
    try:
        stored = json.loads(metadata["annotations"][STATE])
        recorded, changed_at, previous, request = (stored[key] for key in _STATE_KEYS)
        if recorded == username:
            return PasswordState(username, datetime.fromisoformat(changed_at).astimezone(), previous, request)
        return PasswordState(username, now, request=request)  # A user has just put another login into the Secret.
    except (KeyError, TypeError, ValueError):
        return PasswordState(username, datetime.fromisoformat(metadata["creationTimestamp"]))
