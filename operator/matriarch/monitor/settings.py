"""The monitor's configuration, which follows the file that the agent writes."""

from __future__ import annotations

import socket
from pathlib import Path

import msgspec

from matriarch.common.volume_usage import VolumeMeter
from matriarch.postgres.monitoring import CONFIG_FILE, MonitorConfig


class Settings:
    """`peers`, `queries`, `database` and `volume_bytes` change without a restart. A SQLite Pod needs no file."""

    def __init__(self, file: Path | None, sqlite: Path | None) -> None:
        self.sqlite = sqlite
        self._file = file if file or sqlite else Path(CONFIG_FILE)
        self.config = self._read()
        self._meter = VolumeMeter(self.config.volume)

    def volume_usage(self) -> tuple[int, int] | None:
        """Return the used bytes and the size of the configured volume, or None if they are unknown."""
        return self._meter.usage(self.config.volume_bytes)

    @property
    def history_path(self) -> Path:
        return Path(self.config.volume) / "monitor" / "history.db"

    @property
    def arguments(self) -> list[str]:
        """The command-line arguments with which another process gets the same settings."""
        return [*([str(self._file)] if self._file else []), *(["--sqlite", str(self.sqlite)] if self.sqlite else [])]

    def reload(self) -> None:
        """Raises OSError or ValueError, and keeps the previous configuration then."""
        self.config = self._read()

    def _read(self) -> MonitorConfig:
        if self._file is None:
            return MonitorConfig(cluster="", namespace="", instance=socket.gethostname())
        return msgspec.json.decode(self._file.read_bytes(), type=MonitorConfig)
