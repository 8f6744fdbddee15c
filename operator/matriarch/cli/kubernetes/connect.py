"""`matriarch connect` and `matriarch psql`: reach a cluster from a laptop, through a tunnel."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import json
import os
import shlex
import shutil
import signal
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from urllib.parse import quote

from matriarch.cli.kubernetes.cluster import call, condition, get_cluster
from matriarch.cli.kubernetes.kubeconfig import kubectl
from matriarch.cli.kubernetes.pod_client import PodClient
from matriarch.cli.kubernetes.tunnel import HOST, Tunnel
from matriarch.cli.terminal import show
from matriarch.common.console import note, printable
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.scratch_folder import scratch_folder
from matriarch.kube.client import Object
from matriarch.kube.current_status import with_current_status
from matriarch.postgres.conninfo import pgpass_field
from matriarch.resources.homes import homes
from matriarch.resources.names import app_secret, password_sources

# These variables would send psql elsewhere, or override the password or the TLS settings.
_CONFLICTING = ("PGHOSTADDR", "PGSERVICE", "PGPASSWORD", "PGREQUIRESSL", "PGTARGETSESSIONATTRS", "PGSSLCRL")
_VERIFIED = "sslmode=verify-full&sslrootcert="
_UNVERIFIED = "sslmode=require"


@dataclass(frozen=True, slots=True)
class Login:
    user: str
    database: str
    password: str | None = field(default=None, repr=False)
    ca: str = ""

    def url(self, port: int, ca_file: Path | None) -> str:
        """Return the URL. node-postgres always verifies, and the operator's certificates name localhost."""
        password = "" if self.password is None else f":{quote(self.password, safe='')}"
        user = quote(self.user, safe="")
        database = quote(self.database, safe="")
        host, tls = (HOST, _UNVERIFIED) if ca_file is None else ("localhost", _VERIFIED + quote(str(ca_file)))
        return f"postgresql://{user}{password}@{host}:{port}/{database}?{tls}"


def save_ca(cluster: Object, ca: str) -> Path | None:
    """Save the CA at a path that stays the same for this cluster. Return None if clients cannot verify localhost."""
    if not ca or (cluster["spec"].get("tls") or {}).get("secretName"):
        return None
    try:
        folder = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache").absolute() / "matriarch" / "ca"
        folder.mkdir(parents=True, exist_ok=True)
        file = folder / f"{cluster['metadata']['name']}-{cluster['metadata']['uid'][:8]}.crt"
        file.write_text(ca, encoding="utf-8")
    except (OSError, RuntimeError):  # There is no writable home directory.
        return None
    return file


def require_server(cluster: Object, *, replica: bool) -> None:
    """Refuse a cluster for which waiting would not help."""
    name = cluster["metadata"]["name"]
    spec = cluster["spec"]
    if spec.get("engine") == "sqlite":
        raise Refused(
            f"{name} has engine sqlite, which has no server to connect to. See `matriarch inspect size {name}`, or "
            "open the file from a Pod that mounts its volume.",
            reason="UnsupportedByEngine",
        )
    if spec.get("hibernate") and condition(cluster, "Hibernated"):  # it is False while the instances stop
        raise Refused(f"{name} is hibernated. Set spec.hibernate to false to start it.", reason="Hibernated")
    status = cluster.get("status", {})
    is_replica_cluster = not status.get("primary") and (status.get("replica") or {}).get("designatedPrimary")
    if is_replica_cluster and not replica:
        raise Refused(f"{name} is a replica cluster, which has no primary. Add --replica.", reason="NoPrimary")
    if replica and spec.get("instances") == 1 and not is_replica_cluster:
        raise Refused(f"{name} has one instance, and no replica. Omit --replica.", reason="NoReplica")


async def read_login(kube: PodClient, namespace: str, name: str) -> Login:
    secret_name = app_secret(name, password_sources(await kube.get("DatabaseCluster", namespace, name)))
    secret = await kube.get("Secret", namespace, secret_name) or {}
    data = {key: base64.b64decode(value).decode(errors="replace") for key, value in (secret.get("data") or {}).items()}
    if not all(data.get(key) for key in ("username", "dbname", "password")):
        raise Refused(
            f"The Secret {secret_name} has no credentials yet. See `matriarch status {name}`.", reason="NotFound"
        )
    return Login(data["username"], data["dbname"], data["password"], data.get("ca.crt", ""))


def connect(
    name: str, namespace: str | None, *, port: int, replica: bool, show_password: bool, timeout: float, as_json: bool
) -> None:
    async def work(kube: PodClient, here: str) -> None:
        cluster = await get_cluster(kube, here, name)
        require_server(cluster, replica=replica)
        effective = cluster.get("status", {}).get("effective") or {}
        login = Login(effective.get("owner") or "app", effective.get("database") or "app")
        if show_password:  # without it, the tunnel needs no access to Secrets
            login = await read_login(kube, here, name)
        else:
            with contextlib.suppress(MatriarchError):  # After a rotation, only the Secret has the user name.
                login = replace(await read_login(kube, here, name), password=None)
        ca_file = save_ca(cluster, login.ca)
        tunnel = Tunnel(kube, here, name, replica=replica, timeout=timeout, verbose=True)
        async with tunnel.listen(port) as bound:
            if as_json:
                fields = {"host": HOST, "port": bound, "user": login.user, "database": login.database}
                fields |= {"password": login.password} if show_password else {}
                show(json.dumps({**fields, "url": login.url(bound, ca_file), "instance": tunnel.pod}))
            else:
                show(login.url(bound, ca_file))
            sys.stdout.flush()
            note(printable(f"{HOST}:{bound} leads to the {tunnel.role} of {name}, now {tunnel.pod}. Ctrl-C closes it."))
            for home in homes(cluster):
                note(
                    f"Only {home.cluster} may change the tables whose home it is. In Kubernetes, connect to "
                    f"{home.host}, with the key {home.uri_key} of the Secret {home.secret}."
                )
            if ca_file is None:
                note("The URL does not verify the certificate. For node-postgres, append &uselibpqcompat=true.")
            if not show_password:
                secret_name = app_secret(name, password_sources(cluster))
                note(f"The password is in the Secret {secret_name}. --show-password adds it to the URL.")
            await asyncio.Event().wait()

    call(work, namespace, interrupted="the local port is closed")


def psql(name: str, namespace: str | None, arguments: Sequence[str], *, replica: bool, timeout: float) -> int:
    """Run the local psql through a tunnel, and return its exit code."""

    async def work(kube: PodClient, here: str) -> int:
        cluster = await get_cluster(kube, here, name)
        require_server(cluster, replica=replica)
        program = shutil.which("psql")
        if program is None:
            raise _psql_missing(await with_current_status(kube, cluster))
        login = await read_login(kube, here, name)
        async with Tunnel(kube, here, name, replica=replica, timeout=timeout).listen(0) as port:
            with scratch_folder() as folder:
                return await _run([program, *arguments], psql_environment(os.environ, login, port, folder))

    return call(work, namespace, interrupted="the connection is closed")


def _psql_missing(cluster: Object) -> Refused:
    meta = cluster["metadata"]
    status = cluster.get("status", {})
    pod = status.get("primary") or f"{meta['name']}-1"
    database = (status.get("effective") or {}).get("database", "app")
    shell = f"{kubectl(meta['namespace'])} exec -it {pod} -- psql -h /run/matriarch/pg -U postgres"
    return Refused(
        "psql is not on the PATH. Install the PostgreSQL client (`apt install postgresql-client`, `brew install "
        f"libpq`), use another client with `matriarch connect {meta['name']}`, or open a superuser shell with "
        f"`{shell} {shlex.quote(database)}`.",
        reason="ProgramMissing",
    )


def psql_environment(inherited: Mapping[str, str], login: Login, port: int, folder: Path) -> dict[str, str]:
    """Write the password and the CA to the private `folder`, and return the variables that make psql use them.

    Unlike PGPASSWORD, a password file is not sent to another server after `\\connect`.
    """
    fields = (pgpass_field(text) for text in (login.user, login.password or ""))
    passwords = folder / "pgpass"
    ca = folder / "ca.crt"
    passwords.touch(mode=0o600)
    passwords.write_text(f"{HOST}:{port}:*:{':'.join(fields)}\n", encoding="utf-8")
    ca.write_text(login.ca, encoding="utf-8")
    return {
        "PGSSLCERT": str(folder / "none"),  # the server would reject the user's default client certificate
        **{key: value for key, value in inherited.items() if key not in _CONFLICTING},
        "PGHOST": HOST,
        "PGPORT": str(port),
        "PGUSER": login.user,
        "PGDATABASE": login.database,
        "PGPASSFILE": str(passwords),
        "PGSSLMODE": "verify-ca",  # a certificate from spec.tls need not name this host
        "PGSSLROOTCERT": str(ca),
        "PGGSSENCMODE": "disable",
    }


async def _run(command: Sequence[str], environment: Mapping[str, str]) -> int:
    loop = asyncio.get_running_loop()
    # The terminal sends Ctrl-C to psql too, which then needs the tunnel to cancel its query.
    loop.add_signal_handler(signal.SIGINT, lambda: None)
    try:
        process = await asyncio.create_subprocess_exec(*command, env=environment)
    except OSError as error:
        raise Refused(f"Cannot run {command[0]}: {error.strerror}.", reason="ProgramMissing") from error
    try:
        code = await process.wait()
    except asyncio.CancelledError:
        with contextlib.suppress(ProcessLookupError, TimeoutError):
            process.terminate()
            await asyncio.wait_for(process.wait(), 5)
        raise
    return code if code >= 0 else 128 - code
