"""A node receives a valid OCI image without the layers that it already has."""

from __future__ import annotations

import hashlib
import io
import json
import tarfile
from typing import TYPE_CHECKING

from dev.kubebox import nodeimages

if TYPE_CHECKING:
    from pathlib import Path


def _sha(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def _archive(path: Path, layers: list[bytes]) -> Path:
    config = json.dumps({"rootfs": {"type": "layers", "diff_ids": [_sha(layer) for layer in layers]}}).encode()
    members = {f"layer{i}.tar": layer for i, layer in enumerate(layers)}
    manifest = [{"Config": "c.json", "RepoTags": ["localhost/x:1"], "Layers": list(members)}]
    with tarfile.open(path, "w") as tar:
        for name, content in {"c.json": config, **members, "manifest.json": json.dumps(manifest).encode()}.items():
            info = tarfile.TarInfo(name)
            info.size = len(content)
            tar.addfile(info, io.BytesIO(content))
    return path


def _written(image: nodeimages.Packed, present: set[str]) -> dict[str, bytes]:
    out = io.BytesIO()
    image.write(out, present)
    with tarfile.open(fileobj=io.BytesIO(out.getvalue())) as tar:
        files = {}
        for member in tar:
            content = tar.extractfile(member)
            assert content is not None
            files[member.name] = content.read()
        return files


def test_blobs_match_their_digests_and_are_reachable_from_the_index(tmp_path: Path) -> None:
    layers = [b"base", b"python", b"code"]
    (image,) = nodeimages.unpack(_archive(tmp_path / "a.tar", layers))
    files = _written(image, set())
    blobs = {f"sha256:{name.rsplit('/', 1)[1]}": content for name, content in files.items() if "sha256" in name}
    assert all(_sha(content) == digest for digest, content in blobs.items())
    (entry,) = json.loads(files["index.json"])["manifests"]
    assert entry["annotations"] == {"io.containerd.image.name": "localhost/x:1"}
    manifest = json.loads(blobs[entry["digest"]])
    assert [blobs[layer["digest"]] for layer in manifest["layers"]] == layers
    assert all(len(blobs[d["digest"]]) == d["size"] for d in [*manifest["layers"], manifest["config"]])


def test_existing_layers_are_omitted_but_still_referenced(tmp_path: Path) -> None:
    (image,) = nodeimages.unpack(_archive(tmp_path / "a.tar", [b"base", b"code"]))
    complete = _written(image, set())
    thin = _written(image, {_sha(b"base")})
    assert set(complete) - set(thin) == {f"blobs/sha256/{hashlib.sha256(b'base').hexdigest()}"}
    assert complete["index.json"] == thin["index.json"]


def test_a_layer_that_occurs_twice_is_sent_once(tmp_path: Path) -> None:
    (image,) = nodeimages.unpack(_archive(tmp_path / "a.tar", [b"same", b"same"]))
    out = io.BytesIO()
    image.write(out, set())
    with tarfile.open(fileobj=io.BytesIO(out.getvalue())) as tar:
        names = tar.getnames()
    assert len(names) == len(set(names))


def test_an_archive_with_a_compressed_layer_is_sent_whole(tmp_path: Path) -> None:
    (image,) = nodeimages.unpack(_archive(tmp_path / "a.tar", [b"\x1f\x8b...", b"code"]))
    assert set(_written(image, {_sha(b"code")})) == {"manifest.json", "c.json", "layer0.tar", "layer1.tar"}
