"""Rules for all commands, present and future: their help, and the options that they share."""

from __future__ import annotations

import ast
import json
import re
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from matriarch import __version__, cli
from matriarch.cli.kubernetes.kubeconfig import KubeconfigChoice, kubectl, using
from matriarch.cli.terminal import Exit
from tests.unit.cli.command_tree import COMMANDS, FLAGS, run

GROUPS = [path for path, command in COMMANDS.items() if hasattr(command, "commands")]

# The Kubernetes commands with their required arguments. A new command goes into one of these two tables.
WAITING = {
    "undo": "orders",
    "backup": "orders",
    "connect": "orders --port 0",
    "drill": "nightly",
    **{f"import {action}": "orders" for action in COMMANDS["import"].commands},
    "maintain": "orders",
    "promote": "orders orders-2",
    "psql": "orders",
    "recover": "orders --scenario hardware",
    "restore": "orders --backup latest --as copy",
    "site failover": "orders",
    "site switchover": "orders",
    "switchover": "orders",
    "writers compare": "orders",
    "writers home": "orders --to w2",
    "writers repair": "orders --from w1",
}
NOT_WAITING = {
    "activity": "orders",
    "audit": "orders",
    "backups": "orders",
    "copy": "orders --to postgresql://app@127.0.0.1:1/copy",
    "dashboard": "orders --no-browser",
    "doctor": "orders",
    "forecast": "orders",
    "import-settings": "orders",
    "insights": "orders",
    "inspect": "size orders",
    "list": "",
    "logs": "orders",
    "report": "orders",
    "restart": "orders",
    "status": "orders",
    "topology plan": "orders --mode sharded",
}
KUBERNETES = WAITING | NOT_WAITING

# The Kubernetes commands that also work on a URL, with the arguments for that.
STANDALONE = {
    "activity": "--url postgresql://app@127.0.0.1:1/app",
    "audit": "--url file:dev.db",
    "backup": "--url file:dev.db --store backups --unencrypted",
    "backups": "--store backups",
    "copy": "--url file:dev.db --to file:copy.db",
    "dashboard": "--url file:dev.db",
    "doctor": "performance --url file:dev.db",
    "drill": "--store backups",
    "forecast": "--url file:dev.db",
    **{
        f"import {action}": "--url postgresql://app@127.0.0.1:1/app --to postgresql://app@127.0.0.1:1/new"
        for action in COMMANDS["import"].commands
    },
    "insights": "--url file:dev.db",
    "inspect": "size --url file:dev.db",
    "undo": "--store backups",
    "maintain": "--url file:dev.db",
    "restore": "--store backups --to file:dev.db",
    "topology plan": "--url postgresql://app@127.0.0.1:1/app --mode sharded",
}


@pytest.mark.parametrize("path", COMMANDS)
def test_both_help_flags_work(path: str) -> None:
    short = run(f"{path} -h")
    long = run(f"{path} --help")
    assert (short.exit_code, short.stdout) == (0, long.stdout)
    assert short.stdout.startswith("Usage:")


def test_version() -> None:
    assert run("--version").stdout == run("version").stdout == f"{__version__}\n"


@pytest.mark.parametrize("path", GROUPS)
def test_a_group_lists_whole_summaries(path: str) -> None:
    listed = "".join(run(f"{path} -h").stdout.split())  # A line may also break after a hyphen.
    for name, command in COMMANDS[path].commands.items():
        summary = command.help.partition("\n\n")[0]
        assert summary.endswith("."), name
        assert name + "".join(summary.split()) in listed


def test_every_top_level_command_is_in_a_short_section() -> None:
    sections = [command.rich_help_panel for command in COMMANDS[""].commands.values()]
    assert all(isinstance(section, str) and sections.count(section) <= 10 for section in sections)
    assert re.findall(r"^ (\w.*):$", run("-h").stdout, re.MULTILINE) == list(dict.fromkeys(sections))


def test_restore_lists_its_options_by_task_with_the_common_ones_first() -> None:
    sections = re.findall(r"^\w[\w ]*:\n((?:  .*\n)+)", run("restore -h").stdout, re.MULTILINE)
    _arguments, *flags = [re.findall(r"^  (?:-\w, )?(--[a-z-]+)", section, re.MULTILINE) for section in sections]
    assert {"--backup", "--target-time", "--dry-run"} <= set(flags[0])
    assert max(map(len, flags)) <= 10
    command = COMMANDS["restore"]
    shown = [option.opts[0] for option in command.params if option.opts[0].startswith("--") and not option.hidden]
    assert [flag for section in flags for flag in section] == [*shown, "--help"]
    assert {flag for section in command.sections.values() for flag in section} <= set(shown)


def test_the_help_starts_with_commands_that_exist() -> None:
    suggested = set(re.findall(r"\? +matriarch (\w+)", run("-h").stdout))
    assert {"demo", "status", "doctor", "inspect", "insights", "audit"} <= suggested <= COMMANDS.keys()


@pytest.mark.parametrize("path", COMMANDS)
def test_a_preview_is_also_a_dry_run(path: str) -> None:
    for option in COMMANDS[path].params:
        has_preview_name = any(re.match(r"--(check|print|preview|plan$|simulate)", flag) for flag in option.opts)
        if has_preview_name or re.match(r"Only (show|report|print|list)", getattr(option, "help", None) or ""):
            assert "--dry-run" in FLAGS[path], option.opts


@pytest.mark.parametrize("flag", ["--namespace", "--context", "--kubeconfig"])
def test_exactly_the_kubernetes_commands_choose_a_cluster(flag: str) -> None:
    assert {path for path in COMMANDS if flag in FLAGS[path]} == KUBERNETES.keys()


def test_exactly_the_waiting_commands_take_a_timeout() -> None:
    assert {path for path in KUBERNETES if "--timeout" in FLAGS[path]} == WAITING.keys()
    assert {path for path in COMMANDS if "--wait" in FLAGS[path]} <= WAITING.keys()


def test_only_one_module_reads_the_kubeconfig() -> None:
    """A second one could ignore --context, and reach another cluster."""
    package = Path(cli.__file__).parent
    found = set()
    for file in package.rglob("*.py"):
        for node in ast.walk(ast.parse(file.read_text())):
            match node:
                case (
                    ast.Attribute(value=ast.Name(id="Kube" | "PodClient"), attr="connect")
                    | ast.alias(name="connection" | "load_context" | "kubernetes.config" | "kubernetes.client")
                    | ast.Constant(value="kubectl")
                ):
                    found.add(file.relative_to(package).as_posix())
    assert found == {"kubernetes/kubeconfig.py"}


@dataclass
class Recorder:
    """An API server with one cluster, which denies all else. Each context has its own token and namespace."""

    requests: list[tuple[str, str]] = field(default_factory=list)
    url: str = ""

    def write_kubeconfig(self, path: Path) -> None:
        names = ("current", "other")
        document = {
            "current-context": "current",
            "clusters": [{"name": "test", "cluster": {"server": self.url}}],
            "users": [{"name": name, "user": {"token": f"{path.name}/{name}"}} for name in names],
            "contexts": [{"name": n, "context": {"cluster": "test", "user": n, "namespace": n}} for n in names],
        }
        path.write_text(json.dumps(document))


OBJECTS = {
    "databaseclusters/orders": {
        "metadata": {"name": "orders", "namespace": "other", "uid": "1"},
        "spec": {},
        "status": {"primary": "orders-1"},
    },
    "endpointslices/orders-rw": {"endpoints": [{"targetRef": {"name": "orders-1"}}]},
}


@pytest.fixture
def recorder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Recorder]:
    recorder = Recorder()

    class Handler(BaseHTTPRequestHandler):
        def respond(self) -> None:
            recorder.requests.append((self.headers["Authorization"].removeprefix("Bearer "), self.path))
            self.rfile.read(int(self.headers["Content-Length"] or 0))
            found = OBJECTS.get("/".join(self.path.split("/")[-2:])) if self.command == "GET" else None
            self.send_response(200 if found else 403)
            self.end_headers()
            self.wfile.write(json.dumps(found or {"kind": "Status", "reason": "Forbidden"}).encode())

        do_GET = do_POST = do_PATCH = respond  # noqa: N815

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        recorder.url = f"http://127.0.0.1:{server.server_port}"
        for name in ("default", "chosen"):
            recorder.write_kubeconfig(tmp_path / name)
        monkeypatch.chdir(tmp_path)
        monkeypatch.setenv("KUBECONFIG", "default")
        monkeypatch.setenv("REPLICATION_ENABLED", "true")  # gives import-settings something to apply
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield recorder
        server.shutdown()


@pytest.mark.parametrize("path", KUBERNETES)
def test_every_request_uses_the_chosen_context(path: str, recorder: Recorder) -> None:
    run(f"{path} {KUBERNETES[path]} --context other --kubeconfig chosen")
    assert {token for token, _ in recorder.requests} == {"chosen/other"}
    assert not any("/namespaces/current/" in requested for _, requested in recorder.requests)


@pytest.mark.parametrize(
    ("line", "token", "subresource"),
    [
        ("inspect size orders", "default/current", "proxy"),
        ("inspect size orders --context other", "default/other", "proxy"),
        ("connect orders --port 0 --kubeconfig chosen", "chosen/current", "portforward"),
    ],
)
def test_each_option_works_alone(line: str, token: str, subresource: str, recorder: Recorder) -> None:
    run(line)
    assert {bearer for bearer, requested in recorder.requests if f"/{subresource}" in requested} == {token}


@pytest.mark.parametrize("option", ["--context=", "--kubeconfig=", "--context=typo", "--kubeconfig=missing"])
def test_a_bad_choice_never_falls_back_to_the_current_context(option: str, recorder: Recorder) -> None:
    assert run(f"restart orders {option}").exit_code in (Exit.USAGE, Exit.DEGRADED)
    assert recorder.requests == []


@pytest.mark.parametrize("option", ["--context other", "--kubeconfig chosen"])
@pytest.mark.parametrize("path", [path for path in KUBERNETES if FLAGS[path] & {"--url", "--store"}])
def test_a_choice_that_would_be_ignored_is_refused(path: str, option: str, recorder: Recorder) -> None:
    result = run(f"{path} {STANDALONE[path]} {option}")
    assert (result.exit_code, "--context" in result.stderr) == (Exit.USAGE, True)


def test_maintain_refuses_a_store_for_a_cluster(recorder: Recorder) -> None:
    assert (run("maintain orders --store backups").exit_code, recorder.requests) == (Exit.USAGE, [])


def test_a_suggested_kubectl_command_addresses_the_same_cluster() -> None:
    with using(KubeconfigChoice("my config", "prod", "shop")):
        assert kubectl() == "kubectl --kubeconfig 'my config' --context prod -n shop"
    assert kubectl() == "kubectl"
