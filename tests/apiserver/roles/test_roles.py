"""The DatabaseRole reconciler against a real API server and a real PostgreSQL, without nodes."""

import base64
import subprocess

import asyncpg
import pytest

from matriarch.postgres.sql import quote
from tests.apiserver.backup_world import ControllerCrash, status_and_reason
from tests.apiserver.roles.roles_world import DAY, READY, roles
from tests.postgres.conftest import box, pg_rootfs, pg_template
from tests.specs.api_manifests import REPLICA

__all__ = ["box", "pg_rootfs", "pg_template", "roles"]

pytestmark = pytest.mark.timeout(240)


@pytest.mark.core
async def test_presets_and_grants_cover_what_they_promise(roles):
    await roles.run("orders-app", "CREATE TABLE old (id serial, note text); INSERT INTO old DEFAULT VALUES")
    await roles.create("analytics", name="analytics_user", preset="read-only")
    await roles.create("writer", preset="read-write")
    await roles.create("narrow", grants=[{"tables": ["later"], "privileges": ["INSERT"]}])
    assert await roles.reconcile() == {"analytics": READY, "writer": READY, "narrow": ("False", "WaitingForObjects")}

    await roles.run("orders-app", "CREATE TABLE later (id serial, note text)")
    await roles.run("writer-credentials", "INSERT INTO later DEFAULT VALUES; UPDATE old SET note = 'x'")
    assert await roles.run("analytics-credentials", query="SELECT count(*) FROM old, later") == 1
    for statement in (
        "INSERT INTO later VALUES (9)",
        "DELETE FROM old",
        "SELECT nextval('old_id_seq')",
        "CREATE TABLE t ()",
    ):
        with pytest.raises(asyncpg.InsufficientPrivilegeError):
            await roles.run("analytics-credentials", statement)

    assert (await roles.reconcile())["narrow"] == READY
    await roles.run("narrow-credentials", "INSERT INTO later DEFAULT VALUES")
    with pytest.raises(asyncpg.InsufficientPrivilegeError):
        await roles.run("narrow-credentials", "INSERT INTO old VALUES (9)")
    secret = await roles.get("analytics-credentials", "Secret")
    assert secret["data"].keys() == (await roles.get("orders-app", "Secret"))["data"].keys()
    await roles.assert_settled()

    await roles.patch("writer", {"spec": {"preset": None}})
    await roles.reconcile()
    await roles.run("orders-app", "CREATE TABLE last ()")
    for table in ("old", "last"):
        with pytest.raises(asyncpg.InsufficientPrivilegeError):
            await roles.run("writer-credentials", f"TABLE {table}")
    assert "DriftCorrected" not in await roles.events()


async def test_the_backup_preset_dumps_everything_despite_row_security(roles):
    await roles.create("backup", name="backup_user", preset="backup")
    await roles.reconcile()
    await roles.patch("backup", {"metadata": {"annotations": {"matriarch.dev/rotate": "1"}}})
    await roles.run(
        "orders-app",
        "CREATE SCHEMA private; CREATE TABLE private.t (id serial, note text); "
        "INSERT INTO private.t (note) VALUES ('hidden row'); SELECT lo_from_bytea(0, '\\xfeedface'); "
        "ALTER TABLE private.t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY",
    )
    assert await roles.run("orders-app", query="SELECT count(*) FROM private.t") == 0
    for expected in ("backup_user", "backup_user_login_a"):
        user, password = await roles.login("backup-credentials")
        target = f"host={roles.server.address} port={roles.server.box.port} dbname=app user={user} password={password}"
        dump = subprocess.check_output([roles.server.paths.bin / "pg_dump", target], text=True)  # noqa: ASYNC221
        assert (user, "hidden row" in dump, "feedface" in dump) == (expected, True, True)
        with pytest.raises(asyncpg.InsufficientPrivilegeError):
            await roles.run("backup-credentials", "DELETE FROM private.t")
        await roles.reconcile()
    await roles.assert_settled()


async def test_names_stay_names(roles):
    name = "a\"b'; DROP ROLE app;\n--\\ é$$"
    group = f"{name} group"
    await roles.run("orders-app", f"CREATE SCHEMA {quote(name)}; CREATE TABLE {quote(name, name)} AS SELECT 7")
    await roles.create("odd", name=name, preset="read-only", schemas=[name], memberOf=[group], deletionPolicy="Delete")
    await roles.create(
        "team", name=group, login=False, grants=[{"schema": name, "tables": [name], "privileges": ["DELETE"]}]
    )
    assert await roles.reconcile() == {"odd": READY, "team": READY}
    await roles.patch("odd", {"metadata": {"annotations": {"matriarch.dev/rotate": "1"}}})
    await roles.reconcile()
    assert await roles.run("odd-credentials") == name
    assert await roles.run("odd-credentials", query=f"DELETE FROM {quote(name, name)} RETURNING *") == 7
    assert await roles.get("team-credentials", "Secret") is None
    await roles.assert_settled()

    await roles.delete("odd")
    assert await roles.reconcile() == {"team": READY}
    remaining_roles = await roles.server.sql("SELECT rolname FROM pg_roles WHERE rolname LIKE 'a%' ORDER BY oid")
    assert [row[0] for row in remaining_roles] == ["app", group]
    assert await roles.get("odd-credentials", "Secret") is None


async def test_drift_is_corrected_and_reported(roles):
    await roles.run("orders-app", "CREATE TABLE t ()")
    await roles.create("reader", preset="read-only", memberOf=["pg_monitor"], connectionLimit=5)
    await roles.reconcile()
    state = (
        "SELECT r::text, (SELECT relacl::text FROM pg_class WHERE relname = 't'), "
        "ARRAY(SELECT roleid FROM pg_auth_members WHERE member = r.oid) FROM pg_authid r WHERE rolname = 'reader'"
    )
    before = await roles.server.sql(state)
    await roles.admin(
        "ALTER ROLE reader SUPERUSER NOLOGIN CONNECTION LIMIT 1 PASSWORD 'other'; GRANT app TO reader; "
        "REVOKE pg_monitor FROM reader; GRANT INSERT ON t TO reader; REVOKE SELECT ON t FROM reader"
    )
    assert await roles.reconcile() == {"reader": READY}
    assert await roles.server.sql(state) == before
    corrections = (await roles.get("reader"))["status"]["lastDrift"]["corrections"]
    assert len(corrections) == 6
    assert "SCRAM" not in str(corrections)
    assert await roles.events() == {"DriftCorrected"}
    await roles.assert_settled()

    # As restored.
    await roles.admin("DROP OWNED BY reader; DROP ROLE reader; REVOKE CONNECT ON DATABASE app FROM PUBLIC")
    await roles.reconcile()
    assert await roles.run("reader-credentials", "TABLE t") == "reader"


async def test_the_applications_password_rotates_with_an_overlap(roles):
    await roles.admin("ALTER ROLE app CREATEDB; ALTER ROLE app IN DATABASE app SET search_path = 'a, b', public")
    await roles.create("app", password={"rotateEveryDays": 30})
    await roles.reconcile()
    old = await roles.login("orders-app")
    assert old == ("app", "secret")
    for number, username in enumerate(("app_login_a", "app_login_b", "app_login_a")):
        roles.world.env.clock_offset.seconds += 30 * DAY
        roles.world.kube.crash_before = roles.world.kube.changes  # between the SQL and the Secret
        with pytest.raises(ControllerCrash):
            await roles.reconcile()
        roles.world.kube.crash_before = None
        assert await roles.run("orders-app") == "app"

        await roles.reconcile()
        new = await roles.login("orders-app")
        assert (new[0], await roles.run(old)) == (username, "app")
        assert await roles.run(new, "DISCARD ALL") == "app"  # as a pooler does between clients
        assert await roles.run(new, query="SHOW search_path") == '"a, b", public'
        await roles.run(new, f"CREATE TABLE t{number} ()")
        await roles.assert_settled()

        roles.world.env.clock_offset.seconds += DAY
        await roles.reconcile()
        with pytest.raises(asyncpg.InvalidPasswordError):
            await roles.run(old)
        old = new
    assert await roles.server.value("SELECT count(*) FROM pg_tables WHERE tableowner = 'app'") == 3
    assert await roles.server.value("SELECT rolcreatedb FROM pg_roles WHERE rolname = 'app'")
    assert await roles.events() == {"PasswordRotated"}

    # After a restore of older data, the agent alone makes the Secret work.
    await roles.admin("DROP ROLE app_login_a")
    await roles.server.server.bootstrap.bootstrap_sql("app", "app", old[1], None, username=old[0])
    assert await roles.run(old) == "app"


async def test_a_password_follows_the_users_secret(roles):
    await roles.create("own", password={"secretKeyRef": {"name": "mine"}})
    assert await roles.reconcile() == {"own": ("False", "PasswordMissing")}
    await roles.world.create("Secret", "mine")
    for password in ("p@ss:w/'rd", "sécond"):
        await roles.patch("mine", {"stringData": {"password": f"{password}\n"}}, "Secret")
        assert await roles.reconcile() == {"own": READY}
        assert await roles.login("own-credentials") == ("own", password)
        assert await roles.run("own-credentials") == "own"
    await roles.assert_settled()
    assert not await roles.events()


async def test_deletion_drops_only_by_policy_and_never_data(roles):
    await roles.create("kept")
    await roles.create("dropped", grants=[{"privileges": ["CREATE", "SELECT"]}], deletionPolicy="Delete")
    await roles.create("rival", name="kept", deletionPolicy="Delete")
    assert (await roles.reconcile())["rival"] == ("False", "Conflict")
    assert status_and_reason(await roles.get("kept"), "Conflict") == ("True", "Conflict")
    login = await roles.login("kept-credentials")
    await roles.run("dropped-credentials", "CREATE TABLE precious ()")
    for name in ("kept", "dropped", "rival"):
        await roles.delete(name)
    assert await roles.reconcile() == {"dropped": ("False", "DropBlocked")}

    await roles.admin("REASSIGN OWNED BY dropped TO app")
    await roles.create("kept")
    assert await roles.reconcile() == {"kept": READY}
    assert await roles.run(login) == "kept"
    assert await roles.server.value("SELECT to_regrole('dropped') IS NULL AND to_regclass('precious') IS NOT NULL")


async def test_one_roles_problem_does_not_stop_the_others(roles):
    await roles.admin("CREATE ROLE boss SUPERUSER; CREATE ROLE staff IN ROLE boss")
    await roles.world.create("Secret", "taken-credentials", stringData={"password": "theirs"})
    rules = ["hostssl app +fine,listed all scram-sha-256", "host all all all reject"]
    await roles.patch("orders", {"spec": {"pgHba": rules}}, "DatabaseCluster")
    cases = {
        "app": ({"deletionPolicy": "Delete"}, "InvalidSpec"),
        "boss": ({}, "SuperuserRefused"),
        "climber": ({"memberOf": ["staff"]}, "SuperuserRefused"),
        "early": ({"memberOf": ["absent"]}, "WaitingForObjects"),
        "elsewhere": ({"database": "absent"}, "DatabaseMissing"),
        "fine": ({"password": {"rotateEveryDays": 1}}, "Applied"),
        "listed": ({"password": {"rotateEveryDays": 1}}, "InvalidSpec"),
        "loop": ({"memberOf": ["loop"]}, "StatementFailed"),
        "taken": ({}, "NameTaken"),
    }
    for name, (spec, _) in cases.items():
        await roles.create(name, **spec)
    assert {name: ready[1] for name, ready in (await roles.reconcile()).items()} == {n: c[1] for n, c in cases.items()}
    assert not await roles.server.value("SELECT pg_has_role('climber', 'boss', 'MEMBER')")


async def test_roles_wait_for_their_cluster(roles):
    await roles.create("old", deletionPolicy="Delete")
    await roles.reconcile()
    await roles.create("new")
    await roles.patch("orders", {"spec": {"hibernate": True}}, "DatabaseCluster")
    assert await roles.reconcile() == {"old": READY, "new": ("False", "ClusterHibernated")}
    await roles.assert_settled()

    await roles.delete("orders", "DatabaseCluster")
    await roles.delete("old")
    assert await roles.reconcile() == {"new": ("False", "ClusterMissing")}
    await roles.world.create("DatabaseCluster", "orders", {"engine": "sqlite", "storage": {"size": "1Gi"}})
    assert await roles.reconcile() == {"new": ("False", "NotSupported")}


async def test_a_password_never_comes_from_a_protected_secret(roles):
    world = roles.world
    key = base64.b64encode(bytes(range(32))).decode()
    store = {"name": "files", "local": {"size": "1Gi"}, "encryption": {"keySecret": {"name": "shared"}}}
    await world.create_cluster("billing", stores=[store])
    await world.create("Backup", "old", {"cluster": "billing"})
    status = {"status": {"keySecret": {"name": "retired"}}}
    await world.kube.patch("Backup", world.namespace, "old", status, subresource="status")
    refused = ("orders-superuser", "billing-superuser", "billing-ca", "gone-backup-key", "shared", "retired")
    for name in (*refused, "my-superuser"):
        labels = {"matriarch.dev/backup-of": "gone"} if name == "gone-backup-key" else {}
        await world.create("Secret", name, stringData={"key": key, "password": "mine"}, metadata={"labels": labels})
        await roles.create(name, password={"secretKeyRef": {"name": name, "key": "key"}})
    await roles.create("beside", password={"secretKeyRef": {"name": "shared"}})

    allowed = {"my-superuser": READY, "beside": READY}
    assert await roles.reconcile() == dict.fromkeys(refused, ("False", "SecretRefused")) | allowed
    assert [name for name in refused if await roles.get(f"{name}-credentials", "Secret")] == []


async def test_a_role_is_ready_on_a_replica_cluster_and_applied_after_its_promotion(roles):
    await roles.patch("orders", {"spec": {"replica": REPLICA}}, kind="DatabaseCluster")
    await roles.create("reader")
    assert await roles.reconcile() == {"reader": ("True", "ReplicaCluster")}
    await roles.patch("orders", {"spec": {"replica": {"enabled": False}}}, kind="DatabaseCluster")
    assert await roles.reconcile() == {"reader": READY}
