"""What can happen to a database on one server. Each function is one event, and its arguments are words.

Every event is valid in every state, so any part of a history is a history.
"""

from __future__ import annotations

import contextlib
import math
import re
import resource
import secrets
import time
from dataclasses import replace

from tests.histories import laws
from tests.histories.databases import SCHEMA, TABLE
from tests.histories.history import POSTGRESQL
from tests.histories.record import NO_DATABASE, Change
from tests.histories.restores import Request, by_command
from tests.histories.statements import read_backups, read_statement
from tests.histories.verdicts import SCAN_SECONDS
from tests.histories.world import ROUND, DatabaseLost, Law, World
from tests.support.clock import DAY, MINUTE
from tests.support.serve import BACKUPS

_SLICE_SECONDS = 16
_OUTAGE_RESTORE_SECONDS = 120  # The probe of the failing store may take 15 s. The rest is for a slow machine.


def begin(world: World) -> None:
    """Precedes every history."""
    world.machine.database.create()
    _write_migrations(world, ())
    with world.changing():
        world.run("migrate", "deploy", "--no-backup")
    world.run("init", as_json=False)
    world.machine.start_serve()


# The application


def write(world: World, seconds_after: str) -> None:
    world.write()
    world.machine.pass_time(int(seconds_after))


def ddl(world: World, change: str) -> None:
    serial = world.next_serial()
    statement = {
        "create": f"CREATE TABLE app_extra_{serial % 3} AS SELECT * FROM app_items",
        "alter": f"ALTER TABLE {TABLE} ADD COLUMN c{serial} int DEFAULT {serial}",
        "drop": "",
    }[change]
    with world.changing():
        world.machine.database.sql(f"BEGIN; DROP TABLE IF EXISTS app_extra_{serial % 3}; {statement}; COMMIT;")


def checkpoint(world: World) -> None:
    """PostgreSQL removes the WAL that no slot retains. Without `serve`, that leaves a gap in the archive."""
    for _ in range(2):
        world.write()
        world.machine.database.sql("SELECT pg_switch_wal(); CHECKPOINT")
    world.is_disturbed = True


def deploy(world: World, then: str) -> None:
    """`then` is `keep`, or `rollback` to restore the deploy's backup after a later one was taken."""
    database = world.machine.database
    _write_migrations(world, (*database.state(), f"app_migration_{world.next_serial():05}"))
    with world.changing():
        result = world.run("migrate", "deploy")
    if then == "rollback" and result is not None:
        write(world, "50")
        world.run("backup")
        named = [backup for backup in read_backups(world.machine) if backup.name.startswith(result["backup"])]
        _restore_in_place(world, Request(backup=named[0]))


def lose_database(world: World, how: str) -> None:
    """Drop it or corrupt its file, and go back to a time just before."""
    machine = world.machine
    _protect(world, meets_damage=True)
    world.write()
    machine.pass_time(ROUND, ROUND)
    before = world.mark()
    lost = world.now()
    getattr(machine.database, how)()
    machine.pass_time(ROUND, ROUND)
    if how == "corrupt":  # The stored copy of a damaged page is a damaged object.
        world.damage.add()
        world.damage.stored_at = lost
        world.damage.meet()
        world.damage.must_be_reported = False  # The restore removes the cause.
        laws.known_damage_counts(world)
    world.record.changes.append(Change(lost, lost + 1, NO_DATABASE))
    _restore_in_place(world, Request(time=before), is_needed=True)
    laws.check_restore(world, Request(time=before, into="table"))


def restart_database(world: World, how: str) -> None:
    world.write()
    world.machine.database.restart(crash=how == "crash")
    world.write()
    world.is_disturbed = True


# The user's commands


def backup(world: World, how: str) -> None:
    with laws.looking_is_harmless(world):
        if how != "rest":
            world.run("backup", *(("--method", how) if how == "physical" else ()))
            return
        world.machine.start_serve()
        status, operation = world.machine.serve.call("POST", BACKUPS, {"action": "create"})
        is_complete = status == 202 and world.machine.serve.await_end(operation)["state"] == "Complete"
        if not is_complete and not world.damage.injected:
            world.report(Law.COMMANDS_WORK, "a backup through REST fails", str(operation))


def expire(world: World, rule: str) -> None:
    """By the project's `policy`, or all but the `newest` backup, which gives up the window."""
    world.run("expire", *(("--keep-count", 1) if rule == "newest" else ()))
    if rule == "newest":
        world.window_since = max(world.window_since, world.now())
        world.is_disturbed = True


def acknowledge_loss(world: World) -> None:
    """Set what `status` advises, until it lists no loss. Each store has a message of its own."""
    machine = world.machine
    for _ in machine.stores:
        if losses := _reported_losses(world):
            machine.acknowledged = re.findall(r"MATRIARCH_ACKNOWLEDGED=(\S+)", losses[0])[0]
            machine.write_settings()
            world.damage.must_be_reported = False
    if losses := _reported_losses(world):
        world.report(Law.COMMANDS_WORK, "an acknowledged loss is still reported", losses[0])


def _reported_losses(world: World) -> list[str]:
    problems = read_statement(world.machine).problems
    return [problem["message"] for problem in problems if problem["reason"] == "BackupsLost"]


def rotate_key(world: World) -> None:
    machine = world.machine
    old = machine.top / "old.key"
    new = machine.top / "new.key"
    old.write_text(machine.key)
    new.write_text(secrets.token_hex(32))

    def rotate_all() -> bool:
        keys = ("--key-file", old, "--new-key", new)
        stores = machine.stores.values()
        return all(world.run("keys", "rotate", *keys, "--store", store.address, *store.options) for store in stores)

    if not rotate_all():
        return
    world.write()
    machine.pass_time(ROUND)
    was_serving = machine.end_serve() is not None
    if rotate_all():  # for what was written meanwhile
        machine.key = new.read_text()
        machine.write_settings()
    if was_serving:
        start_serve(world)


def look(world: World, command: str) -> None:
    damage = world.damage
    with laws.looking_is_harmless(world):
        if command == "drill_without_space":
            # Python would leave truncated bytecode behind, which breaks every later import of that module.
            environment = world.machine.project.environment | {"PYTHONDONTWRITEBYTECODE": "1"}
            world.machine.project.attempt("drill", preexec_fn=_limit_file_size, env=environment)
        elif command == "doctor":
            world.machine.project.attempt("doctor")
        elif command == "drill":
            is_only_unmet = damage.unmet == damage.injected  # Otherwise it may fail for damage that is known.
            if world.run("drill") is None and damage.unmet and is_only_unmet:
                damage.meet()
        elif world.machine.project.attempt("verify").returncode != 0 and damage.unmet:  # A gap fails it too.
            damage.meet(damage.unmet)


def restore(world: World, entry: str, source: str, into: str) -> None:
    """Through the `command` or `rest`, restore `latest`, a `time` or a `backup`. `into` is that of a Request."""
    if entry == "rest" and world.machine.serve is None:
        _protect(world)
    request = Request(into=into)
    if source == "time":
        request = replace(request, time=laws.choose_time(world))
    elif source == "backup":
        backups = read_backups(world.machine, "physical" if into == "directory" else "logical")
        if not backups:
            return
        request = replace(request, backup=world.random.choice([backups[0], *backups]))
    if entry == "rest":
        laws.one_choice(world, request, laws.check_restore(world, replace(request, into="copy")))
    elif into == "place":
        _restore_in_place(world, request)
    else:
        with laws.looking_is_harmless(world):
            laws.check_restore(world, request)


def undo(world: World) -> None:
    database = world.machine.database
    _protect(world)
    items = database.state()["app_items"]
    with world.changing():
        (xid,) = database.sql("BEGIN; DELETE FROM app_items WHERE id % 20 = 0; SELECT txid_current(); COMMIT")
    ddl(world, "create")
    with world.changing():
        result = world.run("undo", "--transaction", xid, "--apply", "--yes")
    if result is not None and database.state()["app_items"] != items:
        world.report(Law.STATED_IS_RESTORABLE, "undo does not bring the rows back", str(result))


# Processes and machines


def start_serve(world: World) -> None:
    world.is_disturbed |= world.machine.serve is None
    world.machine.start_serve()


def stop_serve(world: World) -> None:
    written = world.write()
    if world.machine.end_serve() == 0 and not world.damage.is_unrepaired:
        world.implied["a clean stop"] = written
    world.is_disturbed = True


def kill_serve(world: World) -> None:
    world.write()
    world.machine.end_serve(kill=True)
    world.write()
    world.is_disturbed = True


def pause_serve(world: World) -> None:
    _protect(world)
    world.machine.serve.pause()
    _write_unprotected(world)
    world.machine.serve.resume()


def new_machine(world: World, how: str, path: str) -> None:
    """The old one is `lost`, or `retired` in good order. The project has the `same_path` or an `other_path`."""
    machine = world.machine
    _protect(world, meets_damage=True)
    (stop_serve if how == "retired" else kill_serve)(world)
    world.statement = read_statement(machine)
    lost = world.now()
    machine.replace(has_same_path=path == "same_path")
    _write_migrations(world, ())
    world.run("init", as_json=False)
    _restore_in_place(world, Request(), is_needed=True)
    world.record.changes.insert(-1, Change(lost, lost, NO_DATABASE))
    world.run("backup", "--same-database")
    machine.start_serve()


def days(world: World, count: str) -> None:
    """The application is idle. `serve` stays as it is, running or stopped."""
    world.machine.pass_time(ROUND, ROUND)
    for _ in range(int(count)):
        world.machine.pass_time(DAY, ROUND, ROUND)
    world.is_disturbed = True


# Stores


def outage(world: World, store: str, fault: str, meanwhile: str = "") -> None:
    """The store is `down` or `silent` for a quarter of an hour. A `restore` meanwhile must use the other one."""
    _protect(world)
    with world.machine.stores[store].failing(fault):
        _write_unprotected(world)
        if meanwhile == "restore" and not world.damage.injected:
            laws.check_restore(world, Request(timeout=_OUTAGE_RESTORE_SECONDS))


def at_upload(world: World, fault: str, when: str, store: str) -> None:
    """`before`, `during` or `after` a slice's upload: `crash` the server, `kill` the process, or `lose_store`."""
    machine = world.machine
    _protect(world)
    write(world, "50")
    world.suspects.append(world.write())
    is_held = when == "during" and fault != "lose_store"
    with machine.stores[store].failing("silent") if is_held else contextlib.nullcontext():
        if when == "during":
            machine.clock.jump(_SLICE_SECONDS)
            time.sleep(1.5 if is_held else world.random.random())  # `serve` polls once a second.
        elif when == "after":
            machine.pass_time(_SLICE_SECONDS)
        if fault == "crash":
            restart_database(world, "crash")
        elif fault == "kill":
            kill_serve(world)
        else:
            _damage_objects(world, "delete", "everything", 0, store)


def damage(world: World, how: str, kind: str, age: str, store: str, met_by: str) -> None:
    """`corrupt` or `delete` an object of a kind in stores.py, which has `age` newer ones. Then `look`, or `wait`."""
    machine = world.machine
    for _ in range(2):  # Give the chain something to lose.
        if kind == "changes" and machine.history.engine == POSTGRESQL:
            world.write()
            machine.database.sql("SELECT pg_switch_wal()")
        write(world, "50")
    if _damage_objects(world, how, kind, int(age), store) and met_by != "wait":
        look(world, met_by)
    if kind == "slice" and world.damage.injected == 1:  # The server still has that WAL, so nothing is lost.
        world.damage.must_be_reported = False


def _damage_objects(world: World, how: str, kind: str, age: int, store: str) -> bool:
    """Return False if the store has none of this kind."""
    machine = world.machine
    objects = machine.stores[store].objects(kind)
    if not objects:
        return False
    for path in objects if kind == "everything" else [objects[min(age, len(objects) - 1)]]:
        machine.log(f"{how} {path}")
        with contextlib.suppress(FileNotFoundError):  # `serve` has just replaced or deleted it.
            world.damage.stored_at = machine.clock.at(path.stat().st_mtime)
            getattr(machine.stores[store], how)(path)
    world.damage.add()
    world.damage.must_be_reported |= kind in ("manifest", "everything")  # A listing shows that.
    world.implied.clear()
    world.window_since = math.inf
    world.is_disturbed = True
    world.suspects.append(world.marks[-1])
    return True


def _protect(world: World, *, meets_damage: bool = False) -> None:
    """Bring `serve` up to date, so that the event may count on the stores."""
    if meets_damage and world.damage.unmet:
        look(world, "verify")
        laws.known_damage_counts(world)
    start_serve(world)
    if world.is_disturbed:
        laws.protection_repairs_itself(world)


def _write_unprotected(world: World) -> None:
    """Write twice while nothing is stored, with a time in between that is long after the first write."""
    world.write()
    world.machine.pass_time(ROUND, ROUND, 5 * SCAN_SECONDS)
    world.suspects.append(world.mark())
    world.write()
    world.machine.pass_time(ROUND, 3 * MINUTE)
    world.is_disturbed = True


def _restore_in_place(world: World, request: Request, *, is_needed: bool = False) -> None:
    outcome = laws.check_restore(world, replace(request, into="place"))
    if outcome.state is None and is_needed:
        # An administrator would try the backups in turn.
        requests = (Request(backup=backup, into="place") for backup in read_backups(world.machine))
        if all(by_command(world, request).state is None for request in requests):
            raise DatabaseLost
    elif outcome.state is not None and not is_needed and not world.damage.is_unrepaired:
        world.implied["a restore in place"] = world.marks[-1]  # The abandoned states are no protection now.


def _write_migrations(world: World, tables: tuple[str, ...]) -> None:
    """Check out the files of these tables, as a developer does after a rollback."""
    folder = world.machine.project.folder / "migrations"
    for file in folder.iterdir():
        file.unlink()
    (folder / "00000_schema.sql").write_text(SCHEMA)
    for table in tables:
        if number := table.partition("app_migration_")[2]:
            (folder / f"{number}_table.sql").write_text(f"CREATE TABLE {table} (id int PRIMARY KEY);")


def _limit_file_size() -> None:
    """Enough for a record of the failure, but not for the database."""
    resource.setrlimit(resource.RLIMIT_FSIZE, (8192, 8192))
