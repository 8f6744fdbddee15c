"""Copy the generated logins to the site that a switchover promotes, with the state of their rotation.

Replication brings the passwords to its PostgreSQL, but not to its Secrets. The promoted site compares each copy with
PostgreSQL before it enforces it (`decide/role/promotion.py`), so a rotation right after this step does no harm.
"""

from __future__ import annotations

from datetime import UTC, datetime

from matriarch.cli.recover.context import Context
from matriarch.common import pki
from matriarch.decide.objects import annotations_of
from matriarch.decide.role.promotion import OUTDATED, PROMOTION_KEY
from matriarch.decide.role.rotation import acting_role
from matriarch.kube.client import Object
from matriarch.resources import names, role_secret, secrets
from matriarch.resources.role_secret import ROLE, ROLE_OF, STATE


async def copy_logins(first: Context, second: Context) -> list[str]:
    """Return a note for each login that was not copied."""
    first_cluster = await first.kube.get("DatabaseCluster", first.namespace, first.cluster)
    second_cluster = await second.kube.get("DatabaseCluster", second.namespace, second.cluster) or {}
    source = await _application_secret(first, first_cluster)
    application = await _application_secret(second, second_cluster)
    if application is None:
        return [f"No password was copied, because {second.cluster} has no Secret for the application yet."]
    notes = [await _copy_owner(second, second_cluster, source, application)]

    roles = await second.kube.list("DatabaseRole", second.namespace)
    declared = [role for role in roles if role["spec"]["cluster"] == second.cluster]
    owner = acting_role(pki.text(application, "username"))
    for secret in await first.kube.list("Secret", first.namespace, {ROLE_OF: first.cluster}):
        name = annotations_of(secret).get(ROLE, "")
        claims = [role for role in declared if role["spec"]["name"] == name and name != owner]
        if not claims:
            notes.append(f"{name} keeps its password, but has no DatabaseRole and no Secret for {second.cluster}.")
        notes += [await _copy_role(second, role, secret, application) for role in claims]

    # A change to a Pod makes the kubelet refresh its mounted Secrets now, instead of within two minutes.
    refresh = {"metadata": {"annotations": {"matriarch.dev/password-copied": datetime.now(UTC).isoformat()}}}
    for pod in await second.kube.list("Pod", second.namespace, names.selector(second.cluster)):
        await second.kube.patch("Pod", second.namespace, pod["metadata"]["name"], refresh)
    return [note for note in notes if note]


async def _application_secret(site: Context, cluster: Object | None) -> Object | None:
    name = names.app_secret(site.cluster, names.password_sources(cluster))
    return await site.kube.get("Secret", site.namespace, name)


async def _copy_owner(site: Context, cluster: Object, source: Object | None, application: Object) -> str:
    name = application["metadata"]["name"]
    username, password = _login(source)  # after a rotation, the user name is one of the owner's login roles
    if source is None or not password or acting_role(pki.text(application, "username")) != acting_role(username):
        return f"The password was not copied, because the Secret {name} is for another role."
    if given := cluster.get("spec", {}).get("passwords", {}).get("owner"):
        if _login(application) == _login(source):
            return ""
        secret = given["secretKeyRef"]["name"]
        return f"The sites have different credentials. Clients of {site.cluster} need the Secret {secret}."
    return await _write(site, source, name, pki.text(application, "dbname"), application, exists=True)


async def _copy_role(site: Context, role: Object, source: Object, application: Object) -> str:
    spec = role["spec"]
    name = role_secret.name_of(role["metadata"]["name"])
    if spec.get("login") is False or "secretKeyRef" in spec.get("password", {}):
        return ""  # The spec decides this password.
    own = await site.kube.get("Secret", site.namespace, name)
    if own is not None and not role_secret.is_for(own, site.cluster, spec["name"]):
        return f"The password of {spec['name']} was not copied, because the Secret {name} belongs to something else."
    database = spec.get("database") or pki.text(application, "dbname")
    return await _write(site, source, name, database, application, exists=own is not None)


async def _write(site: Context, source: Object, name: str, database: str, application: Object, *, exists: bool) -> str:
    """Give the Secret `name` the source's login. The hosts and the CA come from this site's `application` Secret."""
    if pki.text(source, PROMOTION_KEY) == OUTDATED:
        return f"The Secret {source['metadata']['name']} of the first site is outdated, and was not copied."
    username, password = _login(source)
    data = secrets.credential_data(
        site.cluster,
        site.namespace,
        secrets.Login(username, password, database),
        pki.text(application, "ca.crt"),
        secrets.pooler_suffixes(application),
        primary_only=secrets.is_primary_only(application),
    )
    annotations = {key: value for key, value in annotations_of(source).items() if key in (ROLE, STATE)}
    if exists:
        # This site's earlier state and record describe another password.
        merge = {"metadata": {"annotations": {STATE: None, **annotations}}, "data": {PROMOTION_KEY: None, **data}}
        await site.kube.patch("Secret", site.namespace, name, merge)
    else:
        await site.kube.create(role_secret.manifest(name, site.namespace, site.cluster, annotations, data))
    return ""


def _login(secret: Object | None) -> tuple[str, str]:
    return pki.text(secret, "username"), pki.text(secret, "password").strip()
