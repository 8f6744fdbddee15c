"""The cgroup logic, on ordinary folders. tests/e2e/dev/test_cgroups.py uses the kernel's."""

import pytest

from dev.host import DevError
from dev.kubebox import cgroups


@pytest.fixture
def root(tmp_path, monkeypatch):
    folder = tmp_path / "cgroup"
    folder.mkdir()
    monkeypatch.setattr(cgroups, "ROOT", folder)
    return folder


@pytest.fixture
def v2(root):
    (root / "cgroup.controllers").write_text("cpuset cpu io memory hugetlb pids\n")
    (root / "cgroup.procs").write_text("1\n")
    return root


def test_controllers_are_enabled_in_every_parent_but_not_in_the_leaf(v2):
    cgroups.create("/cluster/node1")
    for parent in (v2, v2 / "cluster"):
        assert (parent / "cgroup.subtree_control").read_text() == "+cpuset +cpu +io +memory +hugetlb +pids"
    assert list((v2 / "cluster/node1").iterdir()) == []


def test_container_is_refused_until_its_root_cgroup_is_empty(v2):
    (v2 / "cgroup.type").write_text("domain\n")
    before = set(v2.iterdir())
    with pytest.raises(DevError, match="holds processes"):
        cgroups.create("/cluster/node1")
    assert set(v2.iterdir()) == before

    (v2 / "cgroup.procs").write_text("")
    cgroups.create("/cluster/node1")
    assert (v2 / "cluster/node1").is_dir()


def test_missing_controllers_are_named(v2):
    (v2 / "cgroup.controllers").write_text("cpu pids\n")
    assert "cpuset, memory" in cgroups.obstacle()


def test_failed_write_names_the_file(v2):
    (v2 / "cgroup.subtree_control").mkdir()
    with pytest.raises(DevError, match="subtree_control"):
        cgroups.create("/cluster/node1")


@pytest.mark.parametrize(("programs", "weight"), [(8, "800"), (512, "10000")])
def test_cpu_weight_stays_within_the_kernels_range(v2, programs, weight):
    cgroups.create("/busy")
    cgroups.set_cpu_weight("/busy", programs)
    assert (v2 / "busy/cpu.weight").read_text() == weight


def test_process_is_found_beside_a_v1_hierarchy(v2, tmp_path):
    (tmp_path / "7").mkdir()
    (tmp_path / "7/cgroup").write_text("1:net_cls:/vpn\n0::/cluster/pod\n")
    assert cgroups.of_process(7, "cpu", proc=tmp_path) == v2 / "cluster/pod"


def test_v1_cgroup_is_created_and_removed_in_every_hierarchy(root):
    hierarchies = {root / "cpu", root / "memory"}
    for hierarchy in hierarchies:
        hierarchy.mkdir()
    cgroups.create("/cluster/node1")
    assert all((hierarchy / "cluster/node1").is_dir() for hierarchy in hierarchies)
    cgroups.remove("/cluster")
    assert set(root.rglob("*")) == hierarchies
