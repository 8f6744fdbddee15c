"""The package, the chart, the manifests and the manual name one version.

Pods use `imagePullPolicy: IfNotPresent`. With a stale tag, nodes would keep running old code after an upgrade.
"""

from __future__ import annotations

import re

import pytest
import yaml

from dev.host import PROJECT
from dev.publishing.release import pin_manifests
from matriarch import __version__

VERSION_MENTION = re.compile(
    r"(?:matriarch/(?:operator|postgres[\w-]*):|charts/matriarch --version |dist/matriarch-"
    r"|newTag: |app\.kubernetes\.io/version: )\"?(\d+\.\d+\.\d+)"
)


def test_chart_has_the_version_of_the_package() -> None:
    chart = yaml.safe_load((PROJECT / "helm/matriarch/Chart.yaml").read_text())
    assert (chart["version"], chart["appVersion"]) == (__version__, __version__)


@pytest.mark.parametrize("pattern", ["manifests/**/*.yaml", "docs/**/*.md"])
def test_image_tags_have_the_version_of_the_package(pattern: str) -> None:
    mentions = [(file, tag) for file in PROJECT.glob(pattern) for tag in VERSION_MENTION.findall(file.read_text())]
    assert mentions
    assert [(file, tag) for file, tag in mentions if tag != __version__] == []


def test_a_rebuild_has_its_own_version_label_in_install_yaml():
    images = {name: f"localhost/matriarch/{name}:{__version__}" for name in ("operator", "postgres", "postgres-18")}
    base = (
        f"image: {images['operator']}\n"
        f"""value: '{{"17":"{images["postgres"]}","18":"{images["postgres-18"]}"}}'\n"""
        f"app.kubernetes.io/version: {__version__}\n"
    )
    assert pin_manifests(base, images, f"{__version__}-2").endswith(f"/version: {__version__}-2\n")
