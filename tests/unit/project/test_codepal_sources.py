"""The files of the quickstart's application that must agree with others."""

import json

from dev.codepal.image import APPLICATION
from dev.host import PROJECT


def schema_words(provider):
    text = (APPLICATION / f"prisma/{provider}.prisma").read_text()
    return [word for word in text.replace(provider, "PROVIDER").split() if not word.startswith("@db.")]


def test_both_engines_have_the_same_models():
    assert schema_words("sqlite") == schema_words("postgresql")


def test_local_tests_use_the_package_versions_of_the_image():
    application = json.loads((APPLICATION / "package.json").read_text())
    installed = json.loads((PROJECT / "dev/applications/npm/package.json").read_text())
    packages = application["dependencies"] | application["devDependencies"]
    assert packages.items() <= installed["dependencies"].items()


def test_lock_names_no_registry():
    """With a mirror's address in the lock, the image would build only behind that mirror."""
    lock = json.loads((APPLICATION / "package-lock.json").read_text())
    assert [name for name, package in lock["packages"].items() if "resolved" in package] == []
