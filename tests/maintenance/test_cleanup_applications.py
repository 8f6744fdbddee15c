"""Clean-ups of the sessions that Django and Prisma wrote. Neither needs an option."""

import pytest

from dev.applications.prisma_shop import PrismaShop
from dev.applications.wagtail import Wagtail
from tests.insights.health.cli import json_output

pytestmark = pytest.mark.timeout(900)


@pytest.fixture
def url(request, tmp_path):
    if request.param == "sqlite":
        return f"file:{tmp_path / 'app.db'}"
    server = request.getfixturevalue("server")
    server.sql("ALTER DATABASE app SET timezone = 'America/Los_Angeles'")
    return server.url("app", "app")


def clean_up(url, rule, expect=0):
    (task,) = json_output("maintain", "--url", url, "--task", "cleanup", "--cleanup", rule, expect=expect)["tasks"]
    return task["gains"]["rowsDeleted"], {
        finding["id"]: finding["evidence"].get("rows") for finding in task["findings"]
    }


@pytest.mark.parametrize("url", ["sqlite", "postgresql"], indirect=True)
def test_django_keeps_its_live_sessions(url, tmp_path):
    site = Wagtail(url, media=tmp_path / "media").create()
    assert clean_up(url, "django_session.expire_date") == (4, {})
    site.use()  # resumes a session


@pytest.mark.parametrize("url", ["sqlite"], indirect=True)
def test_django_keeps_a_live_session_in_local_time(url, tmp_path):
    site = Wagtail(url, media=tmp_path / "media").create()

    def in_local_time(code):
        imports = "from django.test import override_settings; from django.contrib.sessions.backends.db import *"
        settings = "override_settings(USE_TZ=False, TIME_ZONE='America/Los_Angeles').enable()"
        site.manage("shell", "-c", f"{imports}; {settings}\n{code}")

    in_local_time(
        "for key, age in ('local-live', 7200), ('local-past', -14400):\n"
        " s = SessionStore(key); s.clear(); s['user'] = 1; s.set_expiry(age); s.save(must_create=True)"
    )
    deleted, findings = clean_up(url, "django_session.expire_date")
    assert deleted + findings["cleanup-time-zone"] == 6
    assert clean_up(url, "django_session.expire_date:zone=America/Los_Angeles")[0] == 5 - deleted
    in_local_time("assert SessionStore('local-live')['user'] == 1")


@pytest.mark.parametrize(
    ("url", "timestamps"),
    [("sqlite", "iso8601"), ("sqlite", "unixepoch-ms"), ("postgresql", "iso8601")],
    indirect=["url"],
)
def test_prisma_keeps_its_live_sessions_and_its_referenced_users(url, timestamps):
    shop = PrismaShop(url, timestamps).create(users=12)
    assert clean_up(url, "Session.expiresAt") == (12, {})
    before = shop.dumpdata()
    assert clean_up(url, "User.deletedAt", expect=1) == (0, {"cleanup-blocked": 3})
    assert shop.dumpdata() == before
    assert shop.use().live_sessions == 12
