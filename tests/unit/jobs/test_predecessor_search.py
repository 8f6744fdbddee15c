"""Which folder a new cluster restores, for stores with different histories."""

from __future__ import annotations

import json
import shutil
from dataclasses import replace

import pytest

from matriarch.backup.postgresql.job_handlers import verify_backup
from matriarch.cli.options import StoreOptions
from matriarch.cli.standalone.backups import listing
from matriarch.common.errors import Refused
from matriarch.decide.restore.predecessor import BootstrapRequest, Choice, choose
from matriarch.jobs.predecessor_spec import PredecessorTask
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import JobSpec, VerifyTask
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import ClusterIdentity, LocalStore, StoreSpec
from tests.unit.support.predecessors import PHYSICAL, History
from tests.unit.support.stored_backups import KEY, add_backup, fail_check

REQUEST = BootstrapRequest(required=False, folder=None, major=17, volume_bytes=1 << 30)
OTHER_KEY = Kek.of(b"x" * 32)


@pytest.fixture
def store(tmp_path):
    (tmp_path / "main").mkdir()
    return History(tmp_path / "main")


def search(*stores, keys=(KEY,), **request):
    task = PredecessorTask(action="search", requested=request.get("folder"), database="app", key_secret="key")
    results = {each.root.name: each.run(task, "new", keys).predecessor for each in stores}
    return choose(results, replace(REQUEST, **request))


def outcome(*stores, **arguments):
    """Return the chosen folder, the reason to stop, or None for an empty start."""
    found = search(*stores, **arguments)
    return found.candidate.folder if isinstance(found, Choice) else found and found.reason


def restored(store, uid, requested=None):
    store.run(PredecessorTask(action="record", requested=requested), uid)


def test_only_the_same_name_and_namespace_count(store):
    for cluster in ("order", "orders-1", "orders-7", "orders-eu", "orders2"):
        replace(store, cluster=cluster).back_up(1, "other")
    replace(store, namespace="prod-2").back_up(1, "other")
    assert outcome(store) is None
    assert outcome(store, required=True) == "PredecessorNotFound"
    store.back_up(1, "a")
    assert outcome(store) == store.name(1)


def test_a_missing_store_is_not_an_empty_one(tmp_path):
    with pytest.raises(Refused):
        outcome(History(tmp_path / "missing"))


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        ({"keys": (OTHER_KEY,)}, "WrongKey"),
        ({"keys": ()}, "KeyMissing"),
        ({"major": 18}, "VersionUnsupported"),
        ({"volume_bytes": 1 << 20}, "TargetTooSmall"),
        ({"folder": "prod/orders-5"}, "PredecessorNotFound"),
    ],
)
def test_an_unusable_predecessor_stops_the_cluster(store, arguments, reason):
    store.back_up(1, "a")
    assert outcome(store, **arguments) == reason


@pytest.mark.parametrize("keys", [(), (KEY,)])
def test_an_unencrypted_backup_is_not_trusted(store, keys):
    store.back_up(1, "a", key=None)
    assert outcome(store, keys=keys) == "Unencrypted"


def test_damage_never_leads_to_older_data_or_an_empty_start(store):
    store.back_up(1, "a")
    (store.root / store.name(1) / store.back_up(1, "a").key).write_text("{")
    assert outcome(store) == "ManifestCorrupt"
    shutil.rmtree(store.root / store.name(1) / "manifests")
    assert outcome(store) == "BackupNotFound"


def test_the_method_is_the_one_that_reaches_the_latest_data(store):
    store.back_up(1, "a")
    store.back_up(1, "a", "logical", snapshot_lsn="0/4000060")
    store.archive(1, "a", 3)
    assert search(store).candidate.method == "logical"
    store.archive(1, "a", 4)
    assert search(store).candidate.method == "physical"


def test_each_successor_is_the_next_predecessor(store):
    for system in range(1, 5):
        store.back_up(system, f"uid{system}")
        assert outcome(store) == store.name(system)
        restored(store, f"uid{system + 1}")


def test_a_successor_without_a_backup_is_skipped_only_if_it_was_short_lived(store):
    store.back_up(1, "a")
    restored(store, "b")
    store.archive(2, "b", 9)
    assert outcome(store) == store.name(1)
    assert store.name(2) in search(store).warning
    store.archive(2, "b", 8, age_hours=30)
    assert outcome(store) == "SeveralPredecessors"


def test_an_empty_start_needs_a_choice_which_applies_once(store):
    store.back_up(1, "a")
    store.back_up(2, "empty")
    assert outcome(store) == "SeveralPredecessors"
    restored(store, "lost at once", store.name(1))
    assert outcome(store, folder=store.name(1)) == store.name(1)
    restored(store, "c", store.name(1))
    store.back_up(3, "c")
    assert outcome(store, folder=store.name(1)) == outcome(store) == store.name(3)
    assert outcome(store, folder=store.name(2)) == store.name(2)
    shutil.rmtree(store.root / store.name(1))
    assert outcome(store, folder=store.name(1)) == store.name(3)


@pytest.mark.parametrize("cause", ["the predecessor kept running", "the record is damaged"])
def test_a_doubtful_succession_needs_a_choice(store, cause):
    store.back_up(1, "a")
    restored(store, "b")
    store.back_up(2, "b")
    if cause == "the record is damaged":
        (store.root / "prod/orders-successions/b.json").write_text("[]")
    else:
        store.archive(1, "a", 5)
    assert outcome(store) == "SeveralPredecessors"


def test_a_choice_left_in_the_spec_does_not_settle_a_later_fork(store):
    store.back_up(1, "a")
    restored(store, "b", store.name(1))
    store.archive(1, "a", 5)
    store.back_up(2, "b")
    assert outcome(store, folder=store.name(1)) == "SeveralPredecessors"


def test_data_that_was_replaced_in_place_does_not_come_back(store):
    restored(store, "a")
    store.back_up(1, "a", age_days=1)
    store.archive(2, "a", 7)
    assert outcome(store) == "SeveralPredecessors"
    store.back_up(2, "a")
    assert outcome(store) == store.name(2)


def test_the_store_with_the_latest_data_is_used(store, tmp_path):
    second = History(tmp_path / "second")
    store.back_up(1, "a", age_days=2)
    second.back_up(1, "a", age_days=1)
    assert search(store, second).store == "second"
    restored(store, "b")
    store.back_up(2, "b")
    assert outcome(second, store) == store.name(2)


def test_a_cluster_over_retained_volumes_has_no_predecessor(store):
    store.back_up(1, "a")
    store.back_up(2, "b")
    system = store.name(2).rpartition("-")[2]
    assert store.run(PredecessorTask(action="list"), "recreated", (), system).predecessor.candidates == ()
    assert len(store.run(PredecessorTask(action="list"), "b", (), system).predecessor.candidates) == 1


def test_a_failed_backup_is_skipped_only_with_consent_if_writes_are_lost(store):
    good = store.back_up(1, "a", "logical", age_days=2, snapshot_lsn="0/100")
    fail_check(store.folder(1, "a"), store.back_up(1, "a", "logical", snapshot_lsn="0/200"))
    assert outcome(store) == "LastBackupUnrestorable"
    choice = search(store, folder=store.name(1))
    assert (choice.candidate.backup, bool(choice.warning)) == (good.body.id, True)
    fail_check(store.folder(1, "a"), good)
    assert outcome(store) == "BackupNotFound"


def test_a_failed_base_backup_is_skipped_if_wal_leads_past_it(store):
    good = store.back_up(1, "a", age_days=2)
    later = replace(PHYSICAL, start_lsn="0/4000028", stop_lsn="0/4000100")
    fail_check(store.folder(1, "a"), store.back_up(1, "a", physical=later))
    for segment in (2, 3):
        store.archive(1, "a", segment, age_hours=24)
    assert outcome(store) == "LastBackupUnrestorable"
    store.archive(1, "a", 4)
    choice = search(store)
    assert (choice.candidate.backup, choice.warning) == (good.body.id, "")


def test_a_logical_backup_does_not_replace_the_wal_after_a_failed_base_backup(store):
    fail_check(store.folder(1, "a"), store.back_up(1, "a", age_days=2))
    store.back_up(1, "a", "logical", age_days=1, snapshot_lsn="0/3000100")
    assert outcome(store) == store.name(1)
    store.archive(1, "a", 4)
    assert outcome(store) == "LastBackupUnrestorable"


def test_another_store_replaces_a_failed_backup_only_with_later_data(store, tmp_path):
    other = History(tmp_path / "other")
    fail_check(store.folder(1, "a"), store.back_up(1, "a", "logical", age_days=1))
    other.back_up(1, "a", "logical", age_days=2)
    assert outcome(store, other) == "LastBackupUnrestorable"
    other.back_up(1, "a", "logical")
    assert search(store, other).store == "other"


def test_a_long_history_fits_in_the_result(store):
    store = replace(store, namespace="n" * 63, cluster="c" * 40)
    for system in range(26):
        store.back_up(system, f"uid{max(system, 18)}")
    assert outcome(store, keys=(OTHER_KEY,)) == "SeveralPredecessors"


def test_the_listing_shows_dates_and_sizes_of_folders(store, capsys):
    store.back_up(1, "a")
    store.archive(1, "a", 3, age_hours=48)
    listing.backups(StoreOptions(store=str(store.root), output="json"))
    (folder,) = json.loads(capsys.readouterr().out)["folders"]
    assert folder["storedSize"] == sum(path.stat().st_size for path in store.root.rglob("*") if path.is_file())
    assert (folder["folder"], folder["backups"]) == (store.name(1), 1)
    with pytest.raises(SystemExit):
        listing.backups(StoreOptions(store=str(store.root)))
    printed = capsys.readouterr()
    assert printed.out == f"{store.root}/{store.name(1)}\n"
    assert folder["firstWrite"][:10] in printed.err
    assert folder["lastWrite"][:10] in printed.err


def test_the_choice_marks_data_that_was_replaced_in_place(store):
    store.back_up(1, "a", age_days=2)
    store.back_up(2, "started empty", age_days=1)
    store.archive(3, "started empty", 7)
    entries = search(store).message.split("; ")
    (marked,) = [entry for entry in entries if "replaced" in entry]
    assert store.name(2) in marked
    assert store.name(1) in entries[0]
    assert outcome(store, folder=store.name(2)) == store.name(2)


def test_an_emptied_database_stops_the_bootstrap_and_names_both_backups(store):
    full = store.back_up(1, "a", "logical", age_days=2, tables=1, rows=900)
    empty = store.back_up(1, "a", "logical", age_days=1, tables=1, rows=0)
    for requested in (None, store.name(1)):
        verdict = search(store, folder=requested)
        assert verdict.reason == "BackupAmbiguous"
        assert all(part in verdict.message for part in (full.body.name, empty.body.name, "backupId"))


def test_the_check_of_a_restore_accepts_an_emptied_database_only_by_name(store):
    full = add_backup(store.folder(1, "a"), 2, tables=1, rows=900)
    empty = add_backup(store.folder(1, "a"), 1, tables=1, rows=0)

    def check(backup):
        task = VerifyTask(backup=backup, method="logical")
        location = StoreSpec(local=LocalStore(path=str(store.root), prefix=store.name(1)))
        cluster = ClusterIdentity(namespace="prod", name="orders", uid="")
        job = Job(JobSpec(task="verify", cluster=cluster, store=location, verify=task))
        job.keys = (KEY,)
        return verify_backup(job, task).backup.id

    with pytest.raises(Refused, match=full.body.name) as refusal:
        check("latest")
    assert refusal.value.reason == "BackupAmbiguous"
    assert [check(manifest.body.id) for manifest in (full, empty)] == [full.body.id, empty.body.id]
