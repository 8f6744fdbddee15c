"""Build the files of a release: `python -m dev.release --tag v0.5.0 --registry registry.example.com/matriarch`.

They are the wheel, the chart, `install.yaml` and their checksums. The chart and `install.yaml` name the images in the
given registry. The release workflow builds those images.
"""

from __future__ import annotations

import argparse
import hashlib
import re
import shutil
import sys
import tempfile
from pathlib import Path

import yaml

from dev.host import PROJECT, DevError, run
from dev.install import CHART
from matriarch import __version__

LOCAL_REGISTRY = "localhost/matriarch"
_REGISTRY = re.compile(r"[a-z0-9][-.a-z0-9]*(:\d+)?(/[a-z0-9][-._a-z0-9]*)*")


def build(tag: str, registry: str, out: Path, *, helm: str | Path = "helm", kubectl: str | Path = "kubectl") -> None:
    """Write the files into `out`. Raises DevError if the tag is not the version of the sources."""
    _check(tag, registry)
    out.mkdir(parents=True, exist_ok=True)
    uv = shutil.which("uv", path=Path(sys.executable).parent) or "uv"
    run(uv, "build", "--quiet", "--wheel", "--no-create-gitignore", "--out-dir", out, PROJECT, timeout=300)
    manifests = run(kubectl, "kustomize", PROJECT / "manifests/base", timeout=120)
    (out / "install.yaml").write_text(manifests.replace(LOCAL_REGISTRY, registry))
    with tempfile.TemporaryDirectory() as folder:
        chart = shutil.copytree(CHART, Path(folder, CHART.name))
        for path in (chart / "values.yaml", chart / "templates/_helpers.tpl"):
            path.write_text(path.read_text().replace(LOCAL_REGISTRY, registry))
        run(helm, "package", chart, "--destination", out, timeout=120)
    files = sorted(path for path in out.iterdir() if path.name != "SHA256SUMS")
    sums = (f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}\n" for path in files)
    (out / "SHA256SUMS").write_text("".join(sums))


def _check(tag: str, registry: str) -> None:
    if not _REGISTRY.fullmatch(registry):
        raise DevError(f"{registry!r} is not a registry; use the form registry.example.com/matriarch")
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    base = yaml.safe_load((PROJECT / "manifests/base/kustomization.yaml").read_text())
    versions = {
        "the package": __version__,
        "the chart": chart["version"],
        "the chart's appVersion": chart["appVersion"],
        "manifests/base": base["images"][0]["newTag"],
    }
    if wrong := [f"{where} has {version}" for where, version in versions.items() if f"v{version}" != tag]:
        raise DevError(f"the tag is {tag}, but {', '.join(wrong)}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tag", required=True)
    parser.add_argument("--registry", required=True)
    parser.add_argument("--out", type=Path, default=PROJECT / "dist")
    options = parser.parse_args()
    try:
        build(options.tag, options.registry, options.out)
    except DevError as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
