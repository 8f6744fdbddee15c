"""The command's image works for a user ID that it does not know, with the settings of the manual's Compose service."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
import yaml

from dev.containers import images, start_check
from dev.host import PROJECT
from dev.machine.privileges import need_privileges

pytestmark = pytest.mark.timeout(1800)


@pytest.fixture(scope="module")
def image():
    need_privileges("building an image")
    return images.build(images.command_recipe("17")).name


def test_the_image_passes_the_start_check_of_a_release(image):
    assert "1_item" in start_check.check("cli", image)


def test_any_user_can_back_up_restore_check_and_scrub(image):
    (example,) = re.findall(r"(?s)```yaml\n(.*?)```", (PROJECT / "docs/local/containers.md").read_text())
    settings = yaml.safe_load(example)["services"]["backup"]["environment"] | {
        "DATABASE_URL": "postgresql://postgres@/shop?host=/tmp",
        "PGPASSWORD": "secret",
        "BACKUP_ENCRYPTION_KEY": "ab" * 32,
    }
    script = Path(__file__).with_name("scenario.sh").read_text()
    assignments = [f"{name}={value}" for name, value in settings.items()]

    output = start_check.run_script(image, script, *assignments, user="23456:34567")

    assert dict(re.findall(r"(?m)^result (\w+): (.*)", output)) == {
        "user": "23456",
        "restored": "ada@example.org",
        "check": "DestructiveMigration",
        "scrubbed": "hidden",
    }
