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
from itertools import product
from pathlib import Path

import msgspec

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

DECLARED_ERRORS = (Refused, Corrupt)
MEMORY_LIMIT = 500 << 20  # bytes that readers may use above the baseline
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
def sample_stores() -> world.World:
    built = world.build()
    _baseline_memory()
    return built


@cache
def small_objects() -> dict[bytes, bytes]:
    return world.small_objects()


def require(condition: object, message: str) -> None:
    if not condition:
        raise Violation(message)


def _peak_memory() -> int:
    """Return the peak resident memory of this process, in bytes."""
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss << 10


@cache
def _baseline_memory() -> int:
    """Return the peak memory before the first input, which earlier tests in this process may have raised."""
    return _peak_memory()


def check_memory() -> None:
    require(_peak_memory() < _baseline_memory() + MEMORY_LIMIT, "memory grew over its bound")


# One sealed object: header, slots and stream, fed in pieces of any size.


def sealed_object(data: bytes) -> None:
    step = 1 + (data[0] if data else 0) * 37  # the first byte selects the size of the pieces
    raw = data[1:]
    opener = Opener(keys=[KEK, PAIR])
    out = []
    try:
        for at in range(0, len(raw), step):
            out += opener.update(raw[at : at + step])
        out.append(opener.finish())
    except DECLARED_ERRORS:
        return
    require(opener.header is not None, "opened without a header")
    require(b"".join(out) in small_objects().values(), "a forged stream was opened")


def header(data: bytes) -> None:
    with contextlib.suppress(*DECLARED_ERRORS):
        found = Header.parse(data)
        require(found.raw == data, "the parsed header differs from its input")


def slots(data: bytes) -> None:
    dek, secret = _sample_data_key()
    try:
        key_slots = json.loads(data)
    except (ValueError, RecursionError):
        return
    if not isinstance(key_slots, list):
        return
    with contextlib.suppress(*DECLARED_ERRORS):
        require(open_slots(dek, key_slots, [KEK, PAIR], what="it").secret == secret, "a wrong data key was returned")


@cache
def _sample_data_key() -> tuple[str, bytes]:
    raw = next(r for k, r in sample_stores().sealed.items() if k.startswith("manifests/"))
    encryption = FullManifest.parse(raw, where=_manifest_key(raw)).body.encryption
    assert encryption is not None
    return encryption.dek, open_slots(encryption.dek, encryption.slots, [KEK], what="it").secret


def _manifest_key(raw: bytes) -> str:
    body = json.loads(raw)["body"]
    return manifest.manifest_key(body["sequence"], body["id"])


# Manifests: raw bytes, and bodies that are signed with the correct key.


def manifest_bytes(data: bytes) -> None:
    for key, raw in sample_stores().sealed.items():
        if key.startswith("manifests/"):
            with contextlib.suppress(*DECLARED_ERRORS):
                FullManifest.parse(data, where=key).open([KEK])
                require(data == raw, "a forged manifest was trusted")


def body(data: bytes) -> None:
    """Any JSON as a body, with the right digest and HMAC."""
    try:
        value = json.loads(data)
        text = canonical(value)
    except (ValueError, RecursionError):
        return
    dek_id, secret = _sample_data_key()
    dek = Dek(secret, dek_id)
    mac = hmac.digest(dek.manifest_key(), text, "sha256").hex()
    raw = canonical({"body": value, "sha256": hashlib.sha256(text).hexdigest(), "hmac": mac})
    store = Memory(dict(sample_stores().sealed))
    key = next(k for k in store.content if k.startswith("manifests/"))
    store.content[key] = raw
    with contextlib.suppress(*DECLARED_ERRORS):
        opened = FullManifest.parse(raw, where=key).open([KEK])
        if opened.body.kind == "physical":
            unpacking.verify(store, opened, ProgressTracker(), StopFlag(), workers=1)
        else:
            loader.check_object(store, opened, ProgressTracker(), StopFlag())
    with contextlib.suppress(*DECLARED_ERRORS):
        catalog.find(store, "latest")
    check_memory()


def details(data: bytes) -> None:
    try:
        value = json.loads(data)
    except (ValueError, RecursionError):
        return
    with contextlib.suppress(ValueError, TypeError):  # what `Manifest.open` turns into Corrupt
        msgspec.convert(value, Details)


def file_map(data: bytes) -> None:
    """Check that an accepted file map has no path outside its directory."""
    try:
        found = FileMap.from_json(data, backup="sphysicala")
    except DECLARED_ERRORS:
        return
    for path in (*(d.path for d in found.directories), *(f.path for f in found.files)):
        require(not path.startswith("/") and ".." not in path.split("/"), f"{path!r} escapes the directory")
    require(sum(p.size for f in found.files for p in f.pieces) == found.size, "pieces and packs differ")


# Whole restores from altered stores.


def restore_physical(data: bytes) -> None:
    _restore_physical(sample_stores().sealed, data[1:], (KEK,), "sphysicala" if data[:1] < b"\x80" else "sphysicalb")


def restore_clear(data: bytes) -> None:
    _restore_physical(sample_stores().clear, data, (), "cphysicala")


def _restore_physical(content: dict[str, bytes], data: bytes, keys: tuple[Kek, ...], backup: str) -> None:
    store = Memory(edited(content, data), piece=4096)
    scratch = Path(tempfile.mkdtemp(prefix="keys-fuzz-", dir="/dev/shm" if os.access("/dev/shm", os.W_OK) else None))
    try:
        (scratch / "beside").write_text("mine")
        directory = scratch / "a" / "data"
        request = physical.PhysicalRestoreRequest(store=store, keys=keys, backup=backup, directory=directory, workers=1)
        try:
            physical.restore(request)
        except DECLARED_ERRORS:
            require(not directory.exists() or not list(directory.iterdir()), "a refused restore left something")
        else:
            _compare(directory, sample_stores().trees[backup])
        outside = sorted(p.name for p in scratch.iterdir() if p.name != "a")
        require(outside == ["beside"] and (scratch / "beside").read_text() == "mine", "written outside the target")
        if directory.parent.exists():
            entries = sorted(p.name for p in directory.parent.iterdir())
            require(entries in ([], ["data"]), "written beside the target")
    finally:
        shutil.rmtree(scratch, ignore_errors=True)
    check_memory()


def _compare(directory: Path, expected: dict[str, bytes]) -> None:
    recovery_files = {"postgresql.auto.conf", "recovery.signal"}
    found = {p.relative_to(directory).as_posix(): p.read_bytes() for p in directory.rglob("*") if p.is_file()}
    require(
        {k: v for k, v in found.items() if k not in recovery_files} == expected, "the restore differs from the backup"
    )


def read_logical(data: bytes) -> None:
    for content, keys, backup in (
        (sample_stores().sealed, (KEK,), "slogicalaa"),
        (sample_stores().clear, (), "clogicalaa"),
    ):
        store = Memory(edited(content, data), piece=8192)
        with contextlib.suppress(*DECLARED_ERRORS):
            opened = manifest_reader.find_trusted(store, backup, keys, False)
            require(
                b"".join(loader.read_text(store, opened)) == sample_stores().texts[backup], "the restored SQL differs"
            )
    check_memory()


def read_directory(data: bytes) -> None:
    store = Memory(edited(sample_stores().spread, data), piece=8192)
    with contextlib.suppress(*DECLARED_ERRORS):
        opened = manifest_reader.find_trusted(store, "dlogicalaa", (KEK,), False)
        loader.check_object(store, opened, ProgressTracker(), StopFlag())
        stored_objects = [opened.body.object, *(part.object for part in opened.details.parts)]
        text = b"".join(piece for stored in stored_objects for piece in members.read(store, opened, stored))
        require(text == sample_stores().texts["dlogicalaa"], "the restored SQL differs")
        require(catalog.is_complete(store, opened.manifest), "an intact backup is reported as incomplete")
    check_memory()


def read_metadata(data: bytes) -> None:
    """Run the operations that read only metadata, such as listings and key rotation."""
    store = Memory(edited(sample_stores().sealed, data))
    extra = data[7 * 8 : 7 * 8 + 200]  # the input after eight edits of seven bytes also becomes stray objects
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
        with contextlib.suppress(*DECLARED_ERRORS):
            operation()
    for found in catalog.read_catalog(store).manifests:
        require(
            any(found.sha256 == hashlib.sha256(r).hexdigest() for r in sample_stores().sealed.values()),
            "a forged manifest is listed",
        )


# The WAL archive.


def wal(data: bytes) -> None:
    # The first byte selects either the history files or the first archived file.
    if data[:1] < b"\xa0":
        requested = [name for name in sample_stores().wal if name.kind == "history"]
    else:
        requested = list(sample_stores().wal)[:1]
    archived = {n.key(encrypted=True): sample_stores().sealed[n.key(encrypted=True)] for n in sample_stores().wal}
    store = Memory(edited(archived, data[1:]))
    repository = WalRepository(store, Keyring((KEK,), lambda: 0.0), system=SYSTEM, cluster=_IDENTITY)
    for name in requested:
        with contextlib.suppress(*DECLARED_ERRORS):
            found = repository.get(name)
            require(found is None or found == sample_stores().wal[name], "the archive returned wrong content")
            require(
                found is not None or name.key(encrypted=True) not in store.content,
                "a stored file is reported as missing",
            )
        with contextlib.suppress(*DECLARED_ERRORS):
            repository.confirm(name, sample_stores().wal[name])
    check_memory()


def wal_frame(data: bytes) -> None:
    """Read an untrusted frame from an unencrypted store. Memory is bounded, and the content must fit its name."""
    for text in ("000000010000000000000002", "00000002.history"):
        name = wal_name(text)
        assert name is not None
        repository = WalRepository(
            Memory({name.key(encrypted=False): data}), Keyring((), lambda: 0.0), system=SYSTEM, cluster=_IDENTITY
        )
        with contextlib.suppress(*DECLARED_ERRORS):
            repository.get(name)
        with contextlib.suppress(*DECLARED_ERRORS):
            objects.unseal(name, data, system=SYSTEM, dek=Dek(bytes(32), "00" * 16))
    check_memory()


def texts(data: bytes) -> None:
    """Parse names, timeline histories and keys, which come from users or from a store."""
    text = data.decode("latin-1")
    names.parse(text)
    wal_name(text)
    with contextlib.suppress(ValueError):
        parse_history(5, text)
    with contextlib.suppress(*DECLARED_ERRORS):
        require(len(Kek.parse(data, origin="it").id) == 16, "the key has no valid ID")


def _single_edit_seeds() -> list[bytes]:
    """Return no edit, and each kind of edit at two positions of each object. edits.py describes the format."""
    amount = 1
    value = 3
    seeds = [b""]
    for kind, object_index, position in product(range(12), range(14), (0, 40000)):
        seeds.append(struct.pack(">BBHBBB", kind, object_index, position, 0, amount, value))
    return seeds


def _plaintext_seeds(prefix: str) -> Callable[[], list[bytes]]:
    return lambda: [v for k, v in sample_stores().plain.items() if k.startswith(prefix)]


def _headers() -> list[bytes]:
    return [raw[: int.from_bytes(raw[16:20], "big")] for raw in small_objects()]


def _slots_seeds() -> list[bytes]:
    dek, secret = _sample_data_key()
    both = [key.wrap(Dek(secret, dek)) for key in (KEK, PAIR)]
    return [canonical(both), canonical(both[1:]), b"[]", b'[{"alg":"A256GCM","kek":"' + KEK.id.encode() + b'"}]']


def _frames() -> list[bytes]:
    history = next(d for n, d in sample_stores().wal.items() if n.kind == "history")
    return [
        objects.compress(history),
        objects.compress(bytes(16 << 20)),
        *(v[:3000] for k, v in sample_stores().sealed.items() if k.startswith("wal/")),
    ]


_TEXTS = (
    b"backup-2024-01-15T02:00:00.000Z-k3vq7m2xw4.sql.gz.enc",
    b"1\t0/3000000\tno recovery target\n",
    b"00000002.history",
)

TARGETS: dict[str, Target] = {
    t.name: t
    for t in (
        Target("object", sealed_object, seeds=lambda: [b"\x07" + raw for raw in small_objects()], longest=6000),
        Target("header", header, seeds=_headers, longest=1000),
        Target("slots", slots, seeds=_slots_seeds, longest=2000),
        Target(
            "manifest",
            manifest_bytes,
            seeds=lambda: [v for k, v in sample_stores().sealed.items() if "manifests/" in k],
            longest=5000,
        ),
        Target("body", body, seeds=_plaintext_seeds("body-"), longest=5000),
        Target("details", details, seeds=_plaintext_seeds("details-"), longest=3000),
        Target("map", file_map, seeds=_plaintext_seeds("map-"), longest=5000),
        Target("restore", restore_physical, seeds=lambda: [b"\0" + e for e in _single_edit_seeds()], longest=170),
        Target("restore-clear", restore_clear, seeds=_single_edit_seeds, longest=170),
        Target("logical", read_logical, seeds=_single_edit_seeds, longest=170),
        Target("directory", read_directory, seeds=_single_edit_seeds, longest=170),
        Target("looks", read_metadata, seeds=_single_edit_seeds, longest=260),
        Target("wal", wal, seeds=lambda: [b"\0" + e for e in _single_edit_seeds()], longest=170),
        Target("wal-frame", wal_frame, seeds=_frames, longest=4000),
        Target("texts", texts, seeds=lambda: [*_TEXTS, KEK.secret.hex().encode(), PAIR.text.encode()], longest=300),
    )
}
