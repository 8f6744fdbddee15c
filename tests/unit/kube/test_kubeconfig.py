"""Kubeconfig files are merged as kubectl merges them, and unusable ones are refused with a clear message."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from dev.host import PROJECT
from matriarch.common.errors import Refused, Unavailable
from matriarch.kube import config as module
from matriarch.kube import credential_plugin
from matriarch.kube.client import Kube
from matriarch.kube.config import connection


def config(path: Path, name: str, current: str | None = None, server: str = "http://x", **user: Any) -> Path:
    """A file with one cluster, user and context, all of that name."""
    path.parent.mkdir(exist_ok=True)
    document = {
        "current-context": current,
        "clusters": [{"name": name, "cluster": {"server": server}}],
        "users": [{"name": name, "user": user}],
        "contexts": [{"name": name, "context": {"cluster": name, "user": name, "namespace": f"of-{name}"}}],
    }
    path.write_text(json.dumps(document))
    return path


def set_kubeconfig(monkeypatch: pytest.MonkeyPatch, *paths: Path | str) -> None:
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    monkeypatch.setenv("KUBECONFIG", os.pathsep.join(map(str, paths)))


def test_files_are_merged(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    first = config(tmp_path / "1/config", "a", server="http://first")
    second = config(tmp_path / "2/config", "b", current="b", server="http://b", tokenFile="token")
    three = config(tmp_path / "3/config", "a", current="a", server="http://last")
    (tmp_path / "empty").touch()
    set_kubeconfig(monkeypatch, tmp_path / "none", "", tmp_path / "empty", first, second, three)
    found = connection()
    assert (found.server, found.namespace) == ("http://b", "of-b"), "the first current-context wins"
    assert found.credentials.token_file == tmp_path / "2/token", "paths are relative to their own file"
    assert connection(context="a").server == "http://first", "the first entry with a name wins"
    assert connection(three).server == "http://last", "an explicit file is not merged"


def test_a_context_needs_no_user(tmp_path: Path) -> None:
    path = config(tmp_path / "config", "a", current="a")
    document = json.loads(path.read_text())
    del document["contexts"][0]["context"]["user"], document["users"]
    path.write_text(json.dumps(document))
    assert connection(path).server == "http://x"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("a: [\n token: s3cret }", "is not valid YAML: there is an error in line 2"),
        ("- a", "is not a kubeconfig"),
        ("s3cret", "is not a kubeconfig"),
        ("clusters: {a: b, c: d}", "is not a kubeconfig"),
        ("{current-context: a, contexts: [{context: {x: s3cret}}]}", "missing or malformed"),
        ("", "names no current-context"),
        (
            "{current-context: a, contexts: [{name: a, context: {cluster: b, user: c}}], clusters: [{name: b}]}",
            "no entry 'c' under users",
        ),
        ("current-context: a", "no entry 'a' under contexts"),
        ("{current-context: a, contexts: [{name: a, context: {cluster: b}}]}", "no entry 'b' under clusters"),
        ("{current-context: a, contexts: [{name: a, context: {cluster: b}}], clusters: [{name: b}]}", "no server"),
    ],
)
def test_malformed_kubeconfig_is_refused(tmp_path: Path, text: str, message: str) -> None:
    (tmp_path / "config").write_text(text)
    with pytest.raises(Refused, match=message) as error:
        connection(tmp_path / "config")
    assert "s3cret" not in str(error.value)


@pytest.mark.parametrize(
    ("user", "message"),
    [
        ({"client-certificate": "gone.crt", "client-key": "gone.key"}, "gone.crt: No such file"),
        ({"client-certificate-data": "eA", "client-key-data": "eA"}, "can't be used"),
        ({"client-certificate-data": "eA=="}, "needs a client-key"),
        ({"username": "jane"}, "password"),
        ({"auth-provider": {"name": "oidc", "config": {"id-token": "s3cret"}}}, "auth-provider is not supported"),
        ({"token": "s3cret", "as-groups": ["readers"]}, "need a user name"),
        ({"token": "s3cret", "as": "jane", "as-groups": "readers"}, "malformed"),
        ({"token": "s3cret", "as": ["jane"]}, "malformed"),
        ({"token": "s3cret", "as": "jane", "as-user-extra": {"team": "a"}}, "malformed"),
        ({"exec": {"command": "true", "env": [{"name": "A", "value": "s3cret"}]}}, "malformed"),
        ({"client-certificate-data": "eA==", "client-key-data": "eA=="}, "can't be used"),
        ({"exec": {"args": []}}, "malformed"),
    ],
)
def test_unusable_user_entry_is_refused(tmp_path: Path, user: dict[str, Any], message: str) -> None:
    path = config(tmp_path / "config", "a", current="a", server="https://x", **user)
    with pytest.raises(Refused, match=message) as error:
        connection(path)
    assert "s3cret" not in str(error.value)


def test_missing_files_are_named_in_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    set_kubeconfig(monkeypatch, tmp_path / "a", tmp_path / "b")
    with pytest.raises(Refused, match=r"there is no file .*/a or .*/b; set KUBECONFIG"):
        connection()


def test_kubeconfig_overrides_in_cluster_credentials(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A CI runner has a token for the cluster that it runs in, but must restore into another one."""
    set_kubeconfig(monkeypatch, config(tmp_path / "1/config", "prod", current="prod", server="http://prod"))
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.96.0.1")
    monkeypatch.setattr(module, "_ACCOUNT", tmp_path)
    assert connection().server == "http://prod"


def plugin(script: str) -> dict[str, Any]:
    """An exec plugin that runs this shell script. `answer TOKEN` prints a credential."""
    answer = """answer() { printf '{"apiVersion": "v", "kind": "ExecCredential", "status": {"token": "%s"}}' "$1"; }"""
    return {"apiVersion": "v", "command": "sh", "args": ["-c", f"{answer}; {script}"]}


def with_proxy(path: Path, url: str) -> Path:
    document = json.loads(path.read_text())
    document["clusters"][0]["cluster"]["proxy-url"] = url
    path.write_text(json.dumps(document))
    return path


async def test_a_plugin_runs_again_only_after_a_401(tmp_path: Path) -> None:
    counting = plugin(f"echo >> {tmp_path}/runs; answer t$(grep -c '' {tmp_path}/runs)")
    credentials = connection(config(tmp_path / "config", "a", current="a", exec=counting)).credentials
    assert await credentials.headers() == await credentials.headers() == [("Authorization", "Bearer t1")]
    assert await credentials.headers(fresh=True) == [("Authorization", "Bearer t2")]
    assert "t2" not in repr(credentials).replace(str(tmp_path), "")


@pytest.mark.parametrize(
    ("script", "error"),
    [("exit 1", Unavailable), ("echo s3cret", Unavailable), ("answer ''", Refused)],
)
def test_a_plugin_without_credentials_is_an_error(tmp_path: Path, script: str, error: type[Exception]) -> None:
    with pytest.raises(error) as raised:
        connection(config(tmp_path / "config", "a", current="a", exec=plugin(script)))
    assert "s3cret" not in str(raised.value)


def test_a_plugin_has_a_time_limit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(credential_plugin, "_PLUGIN_TIMEOUT", 0.05)
    monkeypatch.setattr(credential_plugin, "_INTERACTIVE_PLUGIN_TIMEOUT", 0.05)
    with pytest.raises(Unavailable):
        connection(config(tmp_path / "config", "a", current="a", exec=plugin("sleep 2; answer late")))


async def test_a_callers_token_replaces_the_whole_identity(tmp_path: Path) -> None:
    """The REST API must not pass its own impersonation on to its callers."""
    user: dict[str, Any] = {"token": "own", "as": "admin"}
    found = connection(config(tmp_path / "config", "a", current="a", **user))
    assert await found.credentials.headers() == [("Authorization", "Bearer own"), ("Impersonate-User", "admin")]
    assert await found.with_token("theirs").credentials.headers() == [("Authorization", "Bearer theirs")]


async def test_requests_go_through_proxy_url(tmp_path: Path) -> None:
    hosts = []

    async def proxy(request: web.BaseRequest) -> web.Response:
        hosts.append(request.host)
        return web.json_response({"resources": [{"name": "backups"}]})

    async with RawTestServer(proxy) as server:
        path = config(tmp_path / "config", "a", current="a", server="http://cluster.invalid")
        kube = Kube.connect(kubeconfig=with_proxy(path, str(server.make_url(""))))
        try:
            assert await kube.served("matriarch.dev", "v1alpha1") == {"backups"}
        finally:
            await kube.close()
    assert hosts == ["cluster.invalid"]


def test_a_socks_proxy_is_refused(tmp_path: Path) -> None:
    with pytest.raises(Refused, match="proxy-url"):
        connection(with_proxy(config(tmp_path / "config", "a", current="a"), "socks5://proxy.invalid:1080"))


def test_inline_keys_do_not_stay_on_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "tmp").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "tmp"))
    user: dict[str, Any] = {"client-certificate-data": "eA==", "client-key-data": "eQ=="}
    with pytest.raises(Refused):
        connection(config(tmp_path / "config", "a", current="a", server="https://x", **user))
    assert list((tmp_path / "tmp").iterdir()) == []


def test_pods_and_the_commands_start_need_no_kubernetes_package() -> None:
    code = (
        "import sys; sys.modules['kubernetes'] = None\n"  # makes every import of it fail
        "import matriarch.agent.main, matriarch.agent.pooler.main, matriarch.backup.job, matriarch.cli.main\n"
        "import matriarch.cli.kubernetes.cluster, matriarch.controller.leader, matriarch.web"
    )
    environment = {**os.environ, "PYTHONPATH": str(PROJECT / "operator")}
    subprocess.run([sys.executable, "-c", code], env=environment, timeout=120, check=True)
