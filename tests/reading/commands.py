"""Every command of `matriarch`: how the test runs those that should only read, and why it leaves out the others."""

from __future__ import annotations

import shlex
from dataclasses import dataclass

SQLITE = ("sqlite",)
POSTGRESQL = ("postgresql",)


@dataclass(frozen=True, slots=True)
class Reading:
    """In a line, `{url}` is the live database, `{copy}` a new one, and `{spare}` an empty one on another server."""

    line: str
    engines: tuple[str, ...] = (*SQLITE, *POSTGRESQL)
    has_findings: bool = False  # It exits with 1 after a complete report, because of what that lists.

    def arguments(self, **values: object) -> list[str]:
        return [word.format(**values) for word in shlex.split(self.line)]


INIT = Reading("init")
SERVE = Reading("serve --continuous --port 0 --token-file serve.token --migrations migrations --tool sql")
DASHBOARD = Reading("dashboard --no-browser")
TABLE = (
    Reading("backup --method physical", POSTGRESQL),
    Reading("backup"),
    Reading("backups"),
    Reading("status"),
    Reading("doctor", has_findings=True),
    Reading("insights --url {url}", has_findings=True),
    Reading("activity --url {url}", POSTGRESQL),
    Reading("inspect connections --url {url}"),
    Reading("inspect tables --url {url}"),
    Reading("inspect integrity --url {url}"),
    Reading("audit --url {url}", has_findings=True),
    Reading("forecast --url {url}", has_findings=True),
    Reading("verify"),
    Reading("verify --url {url}", has_findings=True),  # The application has written since the backup.
    Reading("drill"),
    Reading("expire --dry-run"),
    Reading("restore --dry-run"),
    Reading("restore --to {copy}", SQLITE),
    Reading("restore --to {copy} --target-time {earlier}", POSTGRESQL),
    Reading("undo", POSTGRESQL),
    Reading("copy --to {copy}"),
    Reading("maintain --url {url} --task all --dry-run", has_findings=True),
    Reading("migrate status", has_findings=True),
    Reading("migrate check"),
    Reading("migrate adopt --dry-run --up-to 002_add_page.sql"),
    Reading("move --url {url} --to {spare} --create-schema --dry-run", SQLITE),
    Reading("import check --url {url} --to {spare} --offline", POSTGRESQL),
    Reading("import start --url {url} --to {spare} --offline --dry-run", POSTGRESQL),
    Reading("topology plan --url {url} --mode multi-primary", POSTGRESQL, has_findings=True),
)

LEFT_OUT = {
    "It changes the database, and has no dry run.": (
        "import cancel",
        "import cutover",
        "import finish",
        "import rollback",
        "migrate deploy",
        "migrate dev",
        "migrate mark-development",
        "migrate reset",
        "migrate resolve",
    ),
    "It reads only a database that an import or a conversion has changed.": (
        "import status",
        "import verify",
        "topology export",
    ),
    "It opens no database of the user.": (
        "completion",
        "delete-backup",
        "demo",
        "keys bundle",
        "keys list",
        "keys make",
        "keys rotate",
        "migrate generate",
        "version",
        "wal",
    ),
    "It works only with Kubernetes.": (
        "connect",
        "import-settings",
        "list",
        "logs",
        "promote",
        "psql",
        "recover",
        "report",
        "restart",
        "site failover",
        "site switchover",
        "switchover",
        "writers compare",
        "writers home",
        "writers repair",
    ),
}
