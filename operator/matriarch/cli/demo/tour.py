"""The steps of the demo. Each runs a real command, and the demo checks the outcome in the database itself."""

from __future__ import annotations

import re
import secrets
import shlex
import shutil
import socket
import subprocess
import tempfile
import time
from datetime import UTC, datetime
from pathlib import Path

from matriarch.cli.demo import shop, signals
from matriarch.cli.demo.shell import Shell, deadline, print_line, relay
from matriarch.cli.terminal import Exit
from matriarch.common.console import note
from matriarch.common.errors import Refused
from matriarch.decide.sqlite.pages import format_time

PORT = 3001
_DATABASE = "shop.db"
_URL = f"file:{_DATABASE}"
_STORE = "--store backups --key-file backup.key"
_MIGRATIONS = "--migrations migrations --tool sql"


def run(*, serve: bool, keep: bool) -> None:
    """Give the tour in a new temporary folder. Raises Refused if a step does not have its expected result."""
    signals.interrupt_once()
    folder = None
    is_serving = False
    try:
        with signals.deferred():
            folder = Path(tempfile.mkdtemp(prefix="matriarch-demo-")).resolve()
        shell = Shell(folder)
        rows = create_sample(shell)
        back_up(shell)
        rehearse_harmful_migration(shell, rows)
        restore_after_accident(shell, rows)
        if serve:
            is_serving = True
            serve_dashboard(shell)
    except KeyboardInterrupt:
        if not is_serving:
            note("interrupted")
            raise SystemExit(Exit.INTERRUPTED) from None
    except BrokenPipeError:
        raise
    except OSError as error:
        raise _failed(f"{error}. Set TMPDIR to a writable folder with free space") from error
    finally:
        signals.ignore()
        if folder is not None and not keep:
            shutil.rmtree(folder, ignore_errors=True)
    print_line()
    print_line(f"The sample stays in {folder}." if keep else "The sample is deleted. --keep would have kept it.")
    print_line("The same commands work on your own SQLite file or postgresql:// URL. See `matriarch --help`.")


def create_sample(shell: Shell) -> shop.Rows:
    print_line("1. Create a sample shop, and a key for its backups")
    print_line(f"$ cd {shlex.quote(str(shell.folder))}", indent=3)
    (shell.folder / "backup.key").touch(mode=0o600)
    (shell.folder / "backup.key").write_text(secrets.token_hex(32))
    (shell.folder / "migrations").mkdir()
    (shell.folder / "migrations/001_create_shop.sql").write_text(shop.CREATE_SHOP)
    _run_successfully(shell, f"migrate deploy --url {_URL} {_MIGRATIONS} --no-backup")
    shop.fill(shell.folder / _DATABASE)
    rows = shop.read_rows(shell.folder / _DATABASE)
    print_line(f"Inserted {_describe(rows)}. Some orders are from guests, and have no customer.", indent=3)
    return rows


def back_up(shell: Shell) -> None:
    print_line("\n2. Take an encrypted backup")
    _run_successfully(shell, f"backup --url {_URL} {_STORE}")


def rehearse_harmful_migration(shell: Shell, rows: shop.Rows) -> None:
    print_line("\n3. Try to deploy a migration whose JOIN drops the guests' orders")
    file = "migrations/002_add_order_country.sql"
    (shell.folder / file).write_text(shop.ADD_ORDER_COUNTRY)
    print_line(f"$ tail -n 5 {file}", indent=3)
    for line in shop.ADD_ORDER_COUNTRY.splitlines()[-5:]:
        print_line(line, indent=5)
    code, output = shell.run(f"migrate deploy --url {_URL} {_MIGRATIONS} {_STORE}")
    if code != Exit.DEGRADED or "--allow-destructive" not in output:
        raise _failed("the rehearsal did not report the lost orders")
    _require_rows(shell, rows)
    print_line(f"Checked: the rehearsal stopped it, and all {_describe(rows)} are unchanged.", indent=3)


def restore_after_accident(shell: Shell, rows: shop.Rows) -> None:
    print_line("\n4. Back up continuously, delete the orders by accident, and go back to just before that")
    database = shell.folder / _DATABASE
    arguments = f"serve --continuous --url {_URL} {_STORE} --port 0"
    with shell.start(arguments, REPLICATION_SYNC_INTERVAL="1000") as server, deadline(server):
        _wait_for_change_sets(shell, server, 1)
        shop.execute(database, shop.NEW_ORDER)
        rows = {**rows, "orders": [*rows["orders"], shop.read_rows(database)["orders"][-1]]}
        _wait_for_change_sets(shell, server, 2)
        print_line("A new order has arrived. It is in no backup, but its changed pages are stored.", indent=3)
        time.sleep(0.1)  # The target must fall between the two states, also when it is cut to milliseconds.
        before = format_time(datetime.now(UTC))
        shop.execute(database, shop.ACCIDENT)
        print_line(f"Ran `{shop.ACCIDENT}`, which left {_describe(shop.read_rows(database))}.", indent=3)
        _wait_for_change_sets(shell, server, 3)
    _run_successfully(shell, f"restore --to {_URL} {_STORE} --target-time {before} --yes")
    _require_rows(shell, rows)
    print_line(f"Checked: all {_describe(rows)} have their original values.", indent=3)


def _wait_for_change_sets(shell: Shell, server: subprocess.Popen[str], count: int) -> None:
    while len(list(shell.folder.glob("backups/pages/*/*/*.enc"))) < count:
        if server.poll() is not None:
            for _ in relay(server):
                pass
            raise _failed("the server has stopped")
        time.sleep(0.05)


def serve_dashboard(shell: Shell) -> None:
    """Serve until a signal arrives."""
    print_line("\n5. Serve the dashboard")
    # Port 0 means any free one. It is also the fallback if another program takes PORT before the server does.
    ports = (PORT, 0) if _is_free(PORT) else (0,)
    for port in ports:
        with shell.start(f"serve --url {_URL} {_MIGRATIONS} {_STORE} --port {port}") as server:
            output = relay(server)
            with deadline(server):
                address = next(filter(None, (re.search(r"http://localhost:\d+/", line) for line in output)), None)
            if address is not None:
                _run_successfully(shell, f"dashboard --url {_URL} --no-browser")
                print_line("Open that link in a browser. Until Ctrl-C, you can repeat the commands above.", indent=3)
                for _ in output:
                    pass
                break
    raise _failed("the server has stopped")


def _is_free(port: int) -> bool:
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        return False
    return True


def _run_successfully(shell: Shell, arguments: str) -> None:
    if code := shell.run(arguments)[0]:
        raise _failed(f"the command above exited with {code}")


def _require_rows(shell: Shell, expected: shop.Rows) -> None:
    if (actual := shop.read_rows(shell.folder / _DATABASE)) != expected:
        raise _failed(f"the sample has {_describe(actual)}, which differ from the original {_describe(expected)}")


def _describe(rows: shop.Rows) -> str:
    return " and ".join(f"{len(table_rows):,} {table}" for table, table_rows in rows.items())


def _failed(cause: str) -> Refused:
    return Refused(f"The demo failed: {cause}.", reason="DemoFailed")
