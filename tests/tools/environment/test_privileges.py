"""What `make demo` and `make test` do without the privileges that a local Kubernetes needs."""

import os
import subprocess
import sys

import pytest

from dev.clusters import cluster, kind
from dev.containers import base, images
from dev.demo import s3_servers
from dev.host import PROJECT
from dev.machine import privileges
from dev.machine.hostconfig import Archives
from dev.toolchain import conda, programs

# Root in an ordinary container lacks these two capabilities, among others.
AS_IN_A_CONTAINER = ("setpriv", "--bounding-set=-sys_admin,-net_admin", "--inh-caps=-all")


def run_unprivileged(*arguments, cluster_type=""):
    """Run a module without privileges, and without Docker or kind."""
    prefix = AS_IN_A_CONTAINER if privileges.is_privileged() else ()
    module, *rest = arguments
    without_kind = "from dev.clusters import kind; kind.available = lambda: False"
    code = f"{without_kind}; import runpy; runpy.run_module({module!r}, run_name='__main__')"
    environment = os.environ | {"CLUSTER": cluster_type, "PYTHONPATH": f"{PROJECT / 'operator'}:{PROJECT}"}
    command = [*prefix, sys.executable, "-c", code, *rest]
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=300, check=False)


@pytest.mark.core
def test_root_without_capabilities_is_not_privileged():
    privileges.need_privileges("dropping capabilities")
    result = run_unprivileged("dev.privileges")
    assert result.returncode == 1
    assert "namespaces" in result.stderr


def test_demo_runs_the_sqlite_tour_and_ends_with_what_the_operator_needs():
    result = run_unprivileged("dev.demo")
    assert result.returncode == 0, result.stderr
    assert "matriarch restore" in result.stdout
    assert result.stdout.rstrip().endswith(cluster.REQUIREMENTS)


@pytest.mark.parametrize("command", [("dev.demo",), ("dev.testing", "test")])
def test_explicit_cluster_fails_before_anything_runs(command):
    result = run_unprivileged(*command, cluster_type="kubebox")
    assert (result.returncode, result.stdout) == (1, "")
    assert "root" in result.stderr
    assert "Traceback" not in result.stderr


def test_kind_needs_no_privileges(monkeypatch):
    monkeypatch.delenv("CLUSTER", raising=False)
    monkeypatch.setattr(cluster, "obstacle", lambda: "this is Darwin")
    monkeypatch.setattr(kind, "available", lambda: True)
    assert cluster.unavailable_reason() == ""


@pytest.mark.parametrize(("mirror", "expected"), [("http://localhost/debian", base.NAME), (None, images.REGISTRY_BASE)])
def test_buildah_pulls_the_base_where_apt_knows_no_debian_archive(monkeypatch, mirror, expected):
    monkeypatch.delenv("MATRIARCH_BASE", raising=False)
    monkeypatch.setattr(images, "engine", lambda: "buildah")
    monkeypatch.setattr(images, "can_build_images", lambda: True)
    monkeypatch.setattr(base, "can_build_images", lambda: True)
    monkeypatch.setattr(base, "debian_archives", lambda: Archives(mirror))
    assert images.base_image.__wrapped__().startswith(expected)


def test_demo_uses_versitygw_without_micromamba(monkeypatch, tmp_path):
    monkeypatch.setattr(programs, "BIN", tmp_path)
    monkeypatch.setattr(conda, "is_supported", lambda: False)
    assert s3_servers.for_kubebox.__wrapped__() is s3_servers.VERSITYGW
