import pytest

from matriarch.monitor import container

V2 = {"memory.stat": "anon 100\nfile 9000\nshmem 20\n"}
V1 = {"memory/memory.stat": "cache 9000\nrss 100\nshmem 20\n"}


@pytest.mark.parametrize(("files", "expected"), [(V2, 120), (V1, 120), ({}, None)])
def test_use_is_read_from_either_cgroup_version_without_the_page_cache(tmp_path, files, expected):
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    assert container.memory_bytes(tmp_path) == expected
