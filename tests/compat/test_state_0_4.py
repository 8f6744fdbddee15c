"""The current code opens the formats that 0.4.0 introduced."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from dev.host import DevError
from matriarch.jobs.import_spec import Config, Report, Request
from matriarch.jobs.locate_spec import LocateTask, unpack
from matriarch.postgres.import_route import Route
from tests.compat.checks import assert_contains, decrypt
from tests.compat.postgres import Server, recorded_server, workspace
from tests.compat.release import V0_4, Checkout
from tests.unit.support.member_folders import MemberFolders

RECORDED = V0_4.read("state")
product = Checkout()


@pytest.fixture(scope="module")
def state() -> Iterator[Path]:
    with workspace() as folder:
        yield V0_4.unpack("state", folder)


@pytest.fixture(scope="module")
def source(state: Path) -> Iterator[Server]:
    """The source of the import. The release also undid a transaction on it."""
    with recorded_server(state / "source").running() as server:
        yield server


def options(state: Path, store: str) -> tuple[object, ...]:
    return "--store", state / store, "--key-file", state / "throw-away.key"


def test_an_undo_is_not_repeated(state: Path, source: Server) -> None:
    """The marker alone must decide, so any store will do."""
    request = ("--url", source.url(), "--transaction", RECORDED["undo"]["transaction"], "--apply")
    assert product.json("undo", *options(state, "owner"), *request)["outcome"] == "AlreadyUndone"


def test_an_import_catches_up_cuts_over_and_finishes(state: Path, source: Server) -> None:
    recorded = RECORDED["import"]
    insert = "BEGIN READ WRITE; INSERT INTO note (body) VALUES ('new'); COMMIT"
    with recorded_server(state / "target").running() as target:
        moved = f"replace(subconninfo, '{recorded['source_socket']}', '{source.data}')"
        target.sql(f"UPDATE pg_subscription SET subconninfo = {moved}", "postgres")
        sides = ("--url", source.url("app"), "--to", target.url("app"))

        status = product.json("import", "cutover", "--yes", *sides)

        assert status.keys() >= recorded["status"].keys()
        with pytest.raises(DevError, match="import"):
            source.sql(insert, "app")
        product.output("import", "finish", "--yes", *sides)
        assert target.sql(f"{insert}; SELECT body FROM note ORDER BY id", "app").split() == ["b", "pending", "new"]
        leftovers = "SELECT slot_name FROM pg_replication_slots UNION SELECT subname FROM pg_subscription"
        assert [side.sql(leftovers, "app") for side in (source, target)] == ["", ""]


@pytest.mark.parametrize("kind", [Config, Request, Report, Route])
def test_documents_of_an_import_keep_their_values(kind: type) -> None:
    document = RECORDED["import_documents"][kind.__name__]
    assert_contains(json.loads(json.dumps(msgspec.to_builtins(msgspec.convert(document, kind)))), document)


@pytest.mark.parametrize("name", RECORDED["restore_points"])
def test_a_restore_point_is_found_by_its_time(state: Path, name: str) -> None:
    recorded = RECORDED["restore_points"][name]
    located = msgspec.to_builtins(
        MemberFolders(state / "restore-points").run(LocateTask(time=recorded["time"])).located
    )
    assert_contains(*({**point, "spec": unpack(point["spec"])} for point in (located, recorded)))


def test_a_failed_drill_still_counts_and_a_cleared_failure_does_not(state: Path) -> None:
    recorded = RECORDED["failed_checks"]
    store = options(state, "failed-checks")
    listing = product.run(product.command("backups", *store, "-o", "json"))
    assert listing.returncode == 1
    assert_contains(json.loads(listing.stdout), recorded["listing"])

    refusal = product.run(product.command("restore", *store, "--to", f"file:{state}/copy.db")).stderr
    assert "[DatabaseCorrupt]" in refusal
    assert recorded["cleared"].removesuffix(".db.gz.enc") in refusal  # offered as the newest good backup
    assert not (state / "copy.db").exists()


@pytest.fixture(scope="module")
def hosted(source: Server) -> Server:
    source.sql("CREATE ROLE readers; CREATE DATABASE shop OWNER app", "postgres")
    source.sql(";".join((*RECORDED["owner"]["provider"], "SET ROLE app", *RECORDED["owner"]["application"])))
    return source


@pytest.mark.parametrize("form", RECORDED["owner"]["backups"])
def test_an_owner_restores_in_place(state: Path, hosted: Server, form: str) -> None:
    def dump() -> list[str]:
        return [line for line in hosted.dump("shop").splitlines() if "restrict " not in line]  # a random key

    before = dump()
    backup = RECORDED["owner"]["backups"][form]
    hosted.sql("DROP TABLE private; DELETE FROM orders")
    target = ("--to", hosted.url("shop", "app"), "--in-place", "--drop-old", "--yes")
    product.output("restore", *options(state, "owner"), "--backup", backup, *target)
    assert dump() == before


def test_the_decryptor_opens_an_owners_backup(state: Path) -> None:
    backup = RECORDED["owner"]["backups"]["plain"]
    decrypt("backup", state / "throw-away.key", state / "owner", state / "decrypted", "--id", backup)
    assert "één" in (state / "decrypted" / "backup.sql").read_text("utf-8")
