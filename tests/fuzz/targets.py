"""Fuzz targets for every reader of stored data. Each takes arbitrary bytes and checks one property.

A reader must return exactly the data that was written, or raise a declared error. It must not execute untrusted bytes,
write outside the target directory or exceed the memory limit. The targets `map`, `details` and `body` seal the input
themselves, because readers must be safe even if the writer had the key.
"""

from __future__ import annotations

import contextlib
import hashlib
import hmac
import json
import os
import resource
import shutil
import struct
import tempfile
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from matriarch.backup.postgresql.basebackup.file_map import FileMap
from matriarch.backup.postgresql.dump import directory_objects as members
from matriarch.backup.postgresql.load import loader
from matriarch.backup.postgresql.recovery import restore as physical
from matriarch.backup.postgresql.recovery import unpacking
from matriarch.backup.postgresql.wal_archive import key_rotation, objects
from matriarch.backup.postgresql.wal_archive import listing as wal_listing
from matriarch.backup.postgresql.wal_archive.keyring import Keyring
from matriarch.backup.postgresql.wal_archive.names import parse as wal_name
from matriarch.backup.postgresql.wal_archive.wal_repository import WalRepository
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.jsonclass import decode
from matriarch.common.progress import ProgressTracker
from matriarch.postgres.timeline import parse_history
from matriarch.repository import catalog, manifest, manifest_reader, names
from matriarch.repository.crypto.format import Header, Opener, canonical
from matriarch.repository.crypto.keys import Dek, Kek, open_slots
from matriarch.repository.manifest import FullManifest
from matriarch.repository.manifest_body import Details
from matriarch.repository.spec import ClusterIdentity
from tests.fuzz import world
from tests.fuzz.edits import edited
from tests.fuzz.world import KEK, PAIR, SYSTEM, Memory

DECLARED = (Refused, Corrupt)
MEMORY = 500 << 20  # bytes that readers may use above the baseline
_IDENTITY = ClusterIdentity(namespace="", name="", uid="")


class Violation(AssertionError):  # noqa: N818 - clear without the Error suffix
    """The property does not hold."""


@dataclass(frozen=True)
class Target:
    name: str
    run: Callable[[bytes], None]
    seeds: Callable[[], Iterable[bytes]]
    longest: int
    """Maximum input size in bytes."""


@cache
def made() -> world.World:
    built = world.build()
    held_before()
    return built


@cache
def small() -> dict[bytes, bytes]:
    return world.small_objects()


def must(condition: object, message: str) -> None:
    if not condition:
        raise Violation(message)


def _peak_memory() -> int:
    """Return the peak resident memory of this process, in bytes."""
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss << 10


@cache
def held_before() -> int:
    """Return the peak memory before the first input, which earlier tests in this process may have raised."""
    return _peak_memory()


def bounded() -> None:
    must(_peak_memory() < held_before() + MEMORY, "memory grew over its bound")


# One sealed object: header, slots and stream, fed in pieces of any size.


def sealed_object(data: bytes) -> None:
    step = 1 + (data[0] if data else 0) * 37
    raw = data[1:]
    opener = Opener(keys=[KEK, PAIR])
    out = []
    try:
        for at in range(0, len(raw), step):
            out += opener.update(raw[at : at + step])
        out.append(opener.finish())
    except DECLARED:
        return
    must(opener.header is not None, "opened without a header")
    must(b"".join(out) in small().values(), "a forged stream was opened")


def header(data: bytes) -> None:
    with contextlib.suppress(*DECLARED):
        found = Header.parse(data)
        must(found.raw == data, "the parsed header differs from its input")


def slots(data: bytes) -> None:
    dek, found = _sample_data_key()
    try:
        wanted = json.loads(data)
    except (ValueError, RecursionError):
        return
    if not isinstance(wanted, list):
        return
    with contextlib.suppress(*DECLARED):
        must(open_slots(dek, wanted, [KEK, PAIR], what="it").secret == found, "a wrong data key was returned")


@cache
def _sample_data_key() -> tuple[str, bytes]:
    raw = next(r for k, r in made().sealed.items() if k.startswith("manifests/"))
    encryption = FullManifest.parse(raw, where=_manifest_key(raw)).body.encryption
    assert encryption is not None
    return encryption.dek, open_slots(encryption.dek, encryption.slots, [KEK], what="it").secret


def _manifest_key(raw: bytes) -> str:
    body = json.loads(raw)["body"]
    return manifest.manifest_key(body["sequence"], body["id"])


# Manifests: raw bytes, and bodies that are signed with the correct key.


def manifest_bytes(data: bytes) -> None:
    for key, raw in made().sealed.items():
        if key.startswith("manifests/"):
            with contextlib.suppress(*DECLARED):
                FullManifest.parse(data, where=key).open([KEK])
                must(data == raw, "a forged manifest was trusted")


def body(data: bytes) -> None:
    """Any JSON as a body, with the right digest and HMAC."""
    try:
        value = json.loads(data)
        text = canonical(value)
    except (ValueError, RecursionError):
        return
    dek = Dek(_sample_data_key()[1], _sample_data_key()[0])
    mac = hmac.digest(dek.manifest_key(), text, "sha256").hex()
    raw = canonical({"body": value, "sha256": hashlib.sha256(text).hexdigest(), "hmac": mac})
    store = Memory(dict(made().sealed))
    key = next(k for k in store.content if k.startswith("manifests/"))
    store.content[key] = raw
    with contextlib.suppress(*DECLARED):
        opened = FullManifest.parse(raw, where=key).open([KEK])
        if opened.body.kind == "physical":
            unpacking.verify(store, opened, ProgressTracker(), StopFlag(), workers=1)
        else:
            loader.check_object(store, opened, ProgressTracker(), StopFlag())
    with contextlib.suppress(*DECLARED):
        catalog.find(store, "latest")
    bounded()


def details(data: bytes) -> None:
    try:
        value = json.loads(data)
    except (ValueError, RecursionError):
        return
    with contextlib.suppress(ValueError, TypeError):  # what `Manifest.open` turns into Corrupt
        decode(Details, value)


def contents(data: bytes) -> None:
    """Check that an accepted file map has no path outside its directory."""
    try:
        found = FileMap.from_json(data, backup="sphysicala")
    except DECLARED:
        return
    for path in (*(d.path for d in found.directories), *(f.path for f in found.files)):
        must(not path.startswith("/") and ".." not in path.split("/"), f"{path!r} escapes the directory")
    must(sum(p.size for f in found.files for p in f.pieces) == found.size, "pieces and packs differ")


# Whole restores from altered stores.


def restore_physical(data: bytes) -> None:
    _restore_physical(made().sealed, data[1:], (KEK,), "sphysicala" if data[:1] < b"\x80" else "sphysicalb")


def restore_clear(data: bytes) -> None:
    _restore_physical(made().clear, data, (), "cphysicala")


def _restore_physical(content: dict[str, bytes], data: bytes, keys: tuple[Kek, ...], backup: str) -> None:
    store = Memory(edited(content, data), piece=4096)
    scratch = Path(tempfile.mkdtemp(prefix="keys-fuzz-", dir="/dev/shm" if os.access("/dev/shm", os.W_OK) else None))
    try:
        (scratch / "beside").write_text("mine")
        directory = scratch / "a" / "data"
        request = physical.PhysicalRestoreRequest(store=store, keys=keys, backup=backup, directory=directory, workers=1)
        try:
            physical.restore(request)
        except DECLARED:
            must(not directory.exists() or not list(directory.iterdir()), "a refused restore left something")
        else:
            _compare(directory, made().trees[backup])
        outside = sorted(p.name for p in scratch.iterdir() if p.name != "a")
        must(outside == ["beside"] and (scratch / "beside").read_text() == "mine", "written outside the target")
        must(
            sorted(p.name for p in (scratch / "a").iterdir()) in ([], ["data"]) if (scratch / "a").exists() else True,
            "out",
        )
    finally:
        shutil.rmtree(scratch, ignore_errors=True)
    bounded()


def _compare(directory: Path, wanted: dict[str, bytes]) -> None:
    ours = {"postgresql.auto.conf", "recovery.signal"}
    found = {p.relative_to(directory).as_posix(): p.read_bytes() for p in directory.rglob("*") if p.is_file()}
    must({k: v for k, v in found.items() if k not in ours} == wanted, "the restore differs from the backup")


def read_logical(data: bytes) -> None:
    for content, keys, backup in (
        (made().sealed, (KEK,), "slogicalaa"),
        (made().clear, (), "clogicalaa"),
    ):
        store = Memory(edited(content, data), piece=8192)
        with contextlib.suppress(*DECLARED):
            opened = manifest_reader.find_trusted(store, backup, keys, False)
            must(b"".join(loader.read_text(store, opened)) == made().texts[backup], "the restored SQL differs")
    bounded()


def read_directory(data: bytes) -> None:
    store = Memory(edited(made().spread, data), piece=8192)
    with contextlib.suppress(*DECLARED):
        opened = manifest_reader.find_trusted(store, "dlogicalaa", (KEK,), False)
        loader.check_object(store, opened, ProgressTracker(), StopFlag())
        stored_objects = [opened.body.object, *(part.object for part in opened.details.parts)]
        text = b"".join(piece for one in stored_objects for piece in members.read(store, opened, one))
        must(text == made().texts["dlogicalaa"], "the restored SQL differs")
        must(catalog.is_complete(store, opened.manifest), "an intact backup is reported as incomplete")
    bounded()


def read_metadata(data: bytes) -> None:
    """Run the operations that read only metadata, such as listings and key rotation."""
    store = Memory(edited(made().sealed, data))
    extra = data[7 * 8 : 7 * 8 + 200]
    if extra:
        dek = _sample_data_key()[0]
        store.content[f"keys/{dek}/{KEK.id}.json"] = extra
        store.content[f"wal/00000001/{extra[:20].hex()}"] = extra
    for operation in (
        lambda: catalog.read_catalog(store),
        lambda: catalog.find(store, "latest"),
        lambda: list(key_rotation.list_data_keys(store)),
        lambda: key_rotation.rotate(store, [KEK], Kek.of(bytes(32))),
        lambda: wal_listing.histories(store, wal_listing.read_listing(store), (KEK,)),
        lambda: catalog.sweep(store),
    ):
        with contextlib.suppress(*DECLARED):
            operation()
    for found in catalog.read_catalog(store).manifests:
        must(
            any(found.sha256 == hashlib.sha256(r).hexdigest() for r in made().sealed.values()),
            "a forged manifest is listed",
        )


# The WAL archive.


def wal(data: bytes) -> None:
    wanted = [n for n in made().wal if n.kind == "history"] if data[:1] < b"\xa0" else list(made().wal)[:1]
    keys = {n.key(encrypted=True): made().sealed[n.key(encrypted=True)] for n in made().wal}
    store = Memory(edited(keys, data[1:]))
    repository = WalRepository(store, Keyring((KEK,), lambda: 0.0), system=SYSTEM, cluster=_IDENTITY)
    for name in wanted:
        with contextlib.suppress(*DECLARED):
            found = repository.get(name)
            must(found is None or found == made().wal[name], "the archive returned wrong content")
            must(
                found is not None or name.key(encrypted=True) not in store.content,
                "a stored file is reported as missing",
            )
        with contextlib.suppress(*DECLARED):
            repository.confirm(name, made().wal[name])
    bounded()


def wal_frame(data: bytes) -> None:
    """Read an untrusted frame from an unencrypted store. Memory is bounded, and the content must fit its name."""
    for text in ("000000010000000000000002", "00000002.history"):
        name = wal_name(text)
        assert name is not None
        repository = WalRepository(
            Memory({name.key(encrypted=False): data}), Keyring((), lambda: 0.0), system=SYSTEM, cluster=_IDENTITY
        )
        with contextlib.suppress(*DECLARED):
            repository.get(name)
        with contextlib.suppress(*DECLARED):
            objects.unseal(name, data, system=SYSTEM, dek=Dek(bytes(32), "00" * 16))
    bounded()


def texts(data: bytes) -> None:
    """Parse names, timeline histories and keys, which come from users or from a store."""
    text = data.decode("latin-1")
    names.parse(text)
    wal_name(text)
    with contextlib.suppress(ValueError):
        parse_history(5, text)
    with contextlib.suppress(*DECLARED):
        must(len(Kek.parse(data, origin="it").id) == 16, "the key has no valid ID")


def _edits(*some: tuple[int, int, int, int, int, int]) -> bytes:
    return b"".join(struct.pack(">BBHBBB", *e) for e in some)


def _one_of_each() -> list[bytes]:
    return [
        b"",
        *(_edits((kind, which, at, 0, 1, 3)) for kind in range(12) for which in range(14) for at in (0, 40000)),
    ]


def _plain(prefix: str) -> Callable[[], list[bytes]]:
    return lambda: [v for k, v in made().plain.items() if k.startswith(prefix)]


def _headers() -> list[bytes]:
    return [raw[: int.from_bytes(raw[16:20], "big")] for raw in small()]


def _slots_seeds() -> list[bytes]:
    dek, secret = _sample_data_key()
    both = [key.wrap(Dek(secret, dek)) for key in (KEK, PAIR)]
    return [canonical(both), canonical(both[1:]), b"[]", b'[{"alg":"A256GCM","kek":"' + KEK.id.encode() + b'"}]']


def _frames() -> list[bytes]:
    history = next(d for n, d in made().wal.items() if n.kind == "history")
    return [
        objects.compress(history),
        objects.compress(bytes(16 << 20)),
        *(v[:3000] for k, v in made().sealed.items() if k.startswith("wal/")),
    ]


_TEXTS = (
    b"backup-2024-01-15T02:00:00.000Z-k3vq7m2xw4.sql.gz.enc",
    b"1\t0/3000000\tno recovery target\n",
    b"00000002.history",
)

TARGETS: dict[str, Target] = {
    t.name: t
    for t in (
        Target("object", sealed_object, lambda: [b"\x07" + raw for raw in small()], 6000),
        Target("header", header, _headers, 1000),
        Target("slots", slots, _slots_seeds, 2000),
        Target("manifest", manifest_bytes, lambda: [v for k, v in made().sealed.items() if "manifests/" in k], 5000),
        Target("body", body, _plain("body-"), 5000),
        Target("details", details, _plain("details-"), 3000),
        Target("map", contents, _plain("map-"), 5000),
        Target("restore", restore_physical, lambda: [b"\0" + e for e in _one_of_each()], 170),
        Target("restore-clear", restore_clear, _one_of_each, 170),
        Target("logical", read_logical, _one_of_each, 170),
        Target("directory", read_directory, _one_of_each, 170),
        Target("looks", read_metadata, _one_of_each, 260),
        Target("wal", wal, lambda: [b"\0" + e for e in _one_of_each()], 170),
        Target("wal-frame", wal_frame, _frames, 4000),
        Target("texts", texts, lambda: [*_TEXTS, KEK.secret.hex().encode(), PAIR.text.encode()], 300),
    )
}  # fmt: skip
