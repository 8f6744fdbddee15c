"""Reach the cluster that `copy` reads, through a tunnel."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator

from matriarch.backup.postgresql.drill.server import temporary_folder
from matriarch.cli.kubernetes.cluster import get_cluster
from matriarch.cli.kubernetes.connect import read_login, require_server
from matriarch.cli.kubernetes.kubeconfig import connect
from matriarch.cli.kubernetes.tunnel import HOST, Tunnel
from matriarch.common import pki
from matriarch.common.errors import Refused
from matriarch.kube.errors import Forbidden
from matriarch.resources import names
from matriarch.resources.members import members
from matriarch.sql.server import Server


@contextlib.asynccontextmanager
async def cluster_server(name: str, namespace: str | None) -> AsyncIterator[Server]:
    """Log in as the backup role, which reads all rows without locking tables, or else as the application."""
    async with connect() as kube, temporary_folder(None) as folder:
        namespace = namespace or kube.namespace
        cluster = await get_cluster(kube, namespace, name)
        if cluster["spec"].get("engine") == "sqlite":
            raise Refused(f"{name} has engine sqlite. Copy its backup with --store.", reason="UnsupportedByEngine")
        if members(cluster):
            raise Refused(f"{name} has several writers or shards. Use `matriarch topology export`.", reason="Usage")
        status = cluster.get("status", {})
        replica = not status.get("primary") and bool((status.get("replica") or {}).get("designatedPrimary"))
        require_server(cluster, replica=replica)
        login = await read_login(kube, namespace, name)
        certificate = None
        with contextlib.suppress(Forbidden):
            certificate = await kube.get("Secret", namespace, names.backup_tls(name))
        files = {"sslrootcert": login.ca}
        if certificate:
            files |= {"sslcert": pki.text(certificate, "tls.crt"), "sslkey": pki.text(certificate, "tls.key")}
        settings = {"host": HOST, "dbname": login.database, "sslmode": "verify-ca", "gssencmode": "disable"}
        for parameter, text in files.items():
            (file := folder / parameter).touch(mode=0o600)
            file.write_text(text)
            settings[parameter] = str(file)
        async with Tunnel(kube, namespace, name, replica=replica).listen(0) as port:
            settings["port"] = str(port)
            if certificate:
                yield Server(settings | {"user": "matriarch_backup"}, parameters={"role": "none"})
            else:
                yield Server(settings | {"user": login.user}, login.password)
