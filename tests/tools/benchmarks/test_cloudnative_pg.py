"""The arguments and the installation of CloudNativePG as a peer, and the measurement of footprints."""

import json
import os
import subprocess
import sys

import pytest

from bench.availability.footprint import total_usage
from bench.cloudnative_pg.installation import installed
from bench.cloudnative_pg.manifests import operator_deployment
from bench.common.processes import Process
from bench.failover import main
from dev.clusters.cluster import KubeCluster
from dev.host import DevError

PEER = ["--peer", "cloudnative-pg"]
IMAGE = ["--peer-image", "localhost/peer:1"]


@pytest.mark.parametrize("arguments", [PEER, PEER + IMAGE, ["--peer", "patroni", *IMAGE]])
def test_peer_manifest_and_image_need_each_other(arguments, capsys):
    assert main(arguments) == 2
    assert "--peer-manifest" in capsys.readouterr().err


@pytest.mark.parametrize("content", [None, "{", "text", "kind: Namespace"])
def test_wrong_manifest_is_refused_before_kubernetes_starts(content, tmp_path, capsys, monkeypatch):
    monkeypatch.setattr("bench.failover.kubernetes", lambda _: pytest.fail("Kubernetes was started"))
    monkeypatch.setattr("signal.signal", lambda *_: None)
    manifest = tmp_path / "operator.yaml"
    if content:
        manifest.write_text(content)
    assert main([*PEER, *IMAGE, "--peer-manifest", str(manifest), "--json"]) == 1
    assert "manifest" in json.loads(capsys.readouterr().out)["error"]


def test_operator_is_never_installed_on_an_existing_kubernetes(tmp_path):
    kube_cluster = KubeCluster("existing", "mine", tmp_path)
    with pytest.raises(DevError, match="kubebox"), installed(kube_cluster, tmp_path, "localhost/peer:1", replicas=1):
        pass


def test_operator_and_instances_use_the_given_image_without_a_cpu_limit():
    released = {"env": [{"name": "OPERATOR_IMAGE_NAME"}], "resources": {"limits": {"cpu": "1", "memory": "1Gi"}}}
    deployment = {"spec": {"selector": {}, "template": {"spec": {"containers": [released]}}}}
    (container,) = operator_deployment(deployment, "localhost/peer:1", 2)["spec"]["template"]["spec"]["containers"]
    assert container["image"] == container["env"][0]["value"] == "localhost/peer:1"
    assert container["resources"]["limits"] == {"memory": "1Gi"}


def test_footprint_counts_the_cpu_time_of_children_that_have_exited():
    processes = [Process(os.getpid(), 1, 0, "python")]
    before = total_usage(processes)
    subprocess.run([sys.executable, "-c", "import time\nwhile time.process_time() < 0.3: pass"], check=True, timeout=60)
    assert total_usage(processes).cpu - before.cpu > 0.25
