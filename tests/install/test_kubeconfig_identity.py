"""The command acts as the identity that its kubeconfig names, as a real API server sees it."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from dev.clients.kubectl import Kubectl
from dev.host import PROJECT
from dev.servers import apiserver
from matriarch.kube.client import Kube


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[apiserver.ApiServer]:
    """Only the group `readers` may list clusters, besides the administrator."""
    with apiserver.running(tmp_path_factory.mktemp("apiserver")) as running:
        kubectl = Kubectl(running.kubeconfig)
        kubectl.run("create", "-f", PROJECT / "crds")
        kubectl.run("wait", "--for=condition=Established", "--timeout=50s", "-f", PROJECT / "crds")
        kubectl.run("create", "role", "read", "--verb=list", "--resource=databaseclusters.matriarch.dev")
        kubectl.run("create", "rolebinding", "read", "--role=read", "--group=readers")
        yield running


def kubeconfig(server: apiserver.ApiServer, folder: Path, user: dict[str, Any], *, as_admin: bool = True) -> Path:
    """Write a kubeconfig whose user has these fields, with or without the administrator's certificate."""
    document = json.loads(server.kubeconfig.read_text())
    (entry,) = document["users"]
    entry["user"] = {**(entry["user"] if as_admin else {}), **user}
    (folder / "config").write_text(json.dumps(document))
    return folder / "config"


def list_clusters(config: Path) -> subprocess.CompletedProcess[str]:
    environment = {**os.environ, "PYTHONPATH": str(PROJECT / "operator"), "KUBECONFIG": str(config)}
    command = [sys.executable, "-m", "matriarch.cli.main", "list", "-o", "json"]
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)


async def user_info(config: Path) -> Any:
    kube = Kube.connect(kubeconfig=config)
    review = {"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}
    try:
        answer = await kube._call("POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", body=review, timeout=30)
    finally:
        await kube.close()
    return answer["status"]["userInfo"]


def plugin(folder: Path, status: dict[str, str]) -> dict[str, Any]:
    """Write a credential plugin beside the kubeconfig, and return the user's `exec` field."""
    version = "client.authentication.k8s.io/v1"
    (folder / "answer").write_text(json.dumps({"apiVersion": version, "kind": "ExecCredential", "status": status}))
    (folder / "login").write_text('#!/bin/sh\ncat "$(dirname "$0")/answer"\n')
    (folder / "login").chmod(0o755)
    return {"exec": {"apiVersion": version, "command": "./login"}}


def test_an_administrator_who_impersonates_has_only_that_users_permissions(
    server: apiserver.ApiServer, tmp_path: Path
) -> None:
    denied = list_clusters(kubeconfig(server, tmp_path, {"as": "jane"}))
    assert (denied.returncode, denied.stdout) == (1, "")
    assert "[Forbidden]" in denied.stderr
    allowed = list_clusters(kubeconfig(server, tmp_path, {"as": "jane", "as-groups": ["readers"]}))
    assert (allowed.returncode, allowed.stdout, allowed.stderr) == (0, "[]\n", "")


async def test_every_impersonation_field_reaches_the_server(server: apiserver.ApiServer, tmp_path: Path) -> None:
    extra = {"example.com/Team": ["a", "b"], "reason": ["audit"]}
    user = {"as": "jane", "as-uid": "42", "as-groups": ["one", "two"], "as-user-extra": extra}
    config = kubeconfig(server, tmp_path, user)
    identity = await user_info(config)
    assert (identity["username"], identity["uid"], identity["groups"]) == (
        "jane",
        "42",
        ["one", "two", "system:authenticated"],
    )
    assert identity["extra"]["example.com/team"] == ["a", "b"]
    assert identity == json.loads(Kubectl(config).run("auth", "whoami", "-o", "json"))["status"]["userInfo"]


async def test_a_plugin_logs_in_with_a_token(server: apiserver.ApiServer, tmp_path: Path) -> None:
    kubectl = Kubectl(server.kubeconfig)
    kubectl.run("create", "serviceaccount", "robot")
    user = plugin(tmp_path, {"token": kubectl.run("create", "token", "robot").strip()})
    identity = await user_info(kubeconfig(server, tmp_path, user, as_admin=False))
    assert identity["username"] == "system:serviceaccount:default:robot"


async def test_a_plugin_logs_in_with_a_certificate(server: apiserver.ApiServer, tmp_path: Path) -> None:
    certificate, key = ((server.folder / "pki" / name).read_text() for name in ("admin.crt", "admin.key"))
    user = plugin(tmp_path, {"clientCertificateData": certificate, "clientKeyData": key})
    assert (await user_info(kubeconfig(server, tmp_path, user, as_admin=False)))["username"] == "admin"


def test_a_failing_plugin_does_not_fall_back_to_the_certificate(server: apiserver.ApiServer, tmp_path: Path) -> None:
    user = {"exec": {"apiVersion": "client.authentication.k8s.io/v1", "command": "false"}}
    result = list_clusters(kubeconfig(server, tmp_path, user))
    assert (result.returncode, result.stdout, len(result.stderr.splitlines())) == (4, "", 1)


@pytest.mark.parametrize(("name", "exit_code"), [("localhost", 0), ("other.invalid", 4)])
def test_tls_server_name_is_verified(server: apiserver.ApiServer, tmp_path: Path, name: str, exit_code: int) -> None:
    document = json.loads(server.kubeconfig.read_text())
    document["clusters"][0]["cluster"]["tls-server-name"] = name
    (tmp_path / "config").write_text(json.dumps(document))
    assert list_clusters(tmp_path / "config").returncode == exit_code


def test_the_controller_refuses_impersonation(server: apiserver.ApiServer, tmp_path: Path) -> None:
    environment = {
        "PYTHONPATH": str(PROJECT / "operator"),
        "KUBECONFIG": str(kubeconfig(server, tmp_path, {"as": "jane"})),
        "MATRIARCH_POSTGRES_IMAGES": '{"17": "image"}',
    }
    command = [sys.executable, "-m", "matriarch.controller.main"]
    result = subprocess.run(
        command, env=os.environ | environment, capture_output=True, text=True, timeout=60, check=False
    )
    assert result.returncode == 1
    assert "impersonation" in result.stdout + result.stderr
