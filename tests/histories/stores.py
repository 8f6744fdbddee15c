"""A folder and a bucket, with the faults that a history injects. Names follow docs/reference/backup-format.md."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

from tests.histories.gateway import Gateway

_PATTERNS = {
    "changes": ("pages/*/*/*.pages.*", f"wal/*/{'?' * 24}.zst*"),
    "slice": ("open/*/*.zst*",),
    "backup": ("logical/*",),
    "base": ("physical/*/*.pack.*",),
    "manifest": ("manifests/*",),
    "everything": ("*",),
}


class Store:
    """Each object of either kind of store is a file below `root`."""

    root: Path
    address: str
    options: tuple[str, ...] = ()  # what the command needs besides --store

    def objects(self, kind: str) -> list[Path]:
        """Return the files of one kind in all generations, the newest first."""
        written = {}
        for path in (path for pattern in _PATTERNS[kind] for path in self.root.rglob(pattern)):
            with contextlib.suppress(FileNotFoundError):  # `serve` is running.
                if path.is_file() and not any(part.startswith(".") for part in path.relative_to(self.root).parts):
                    written[path] = path.stat().st_mtime_ns
        return sorted(written, key=written.get, reverse=True)

    def corrupt(self, path: Path) -> None:
        """Keep the size, so that only a read of the object finds the damage."""
        content = bytearray(path.read_bytes())
        content[len(content) // 2] ^= 0xFF
        self._replace(path, bytes(content))

    def delete(self, path: Path) -> None:
        path.unlink(missing_ok=True)

    def _replace(self, path: Path, content: bytes) -> None:
        path.write_bytes(content)


class Folder(Store):
    """A directory on a disk that outlives the machine."""

    def __init__(self, disk: Path) -> None:
        self.root = disk / "backups"
        self.address = str(self.root)
        self.settings: dict[str, str] = {}
        self.root.mkdir(parents=True)

    @contextlib.contextmanager
    def failing(self, _fault: str) -> Iterator[None]:
        """A file takes the disk's place, so that nothing can create the directory again."""
        disk = self.root.parent
        unplugged = disk.rename(disk.with_name("unplugged"))
        disk.touch()
        try:
            yield
        finally:
            disk.unlink()
            unplugged.rename(disk)


class Bucket(Store):
    address = "s3://backups/shop"

    def __init__(self, gateway: Gateway) -> None:
        server = gateway.upstream
        server.make_bucket("backups")
        self.root = Path(server.folder, "data", "backups", "shop")
        self.options = ("--endpoint", gateway.endpoint)
        self.settings = {
            "BACKUP_S3_BUCKET": "backups",
            "BACKUP_S3_ENDPOINT": gateway.endpoint,
            "BACKUP_S3_ACCESS_KEY": server.access_key,
            "BACKUP_S3_SECRET_KEY": server.secret_key,
        }
        self._gateway = gateway
        self._client = server.client()

    @contextlib.contextmanager
    def failing(self, fault: str) -> Iterator[None]:
        self._gateway.fault = fault
        try:
            yield
        finally:
            self._gateway.fault = None

    def delete(self, path: Path) -> None:
        self._client.delete_object(Bucket="backups", Key=self._key(path))

    def _replace(self, path: Path, content: bytes) -> None:
        self._client.put_object(Bucket="backups", Key=self._key(path), Body=content)

    def _key(self, path: Path) -> str:
        return str(path.relative_to(self.root.parent))
