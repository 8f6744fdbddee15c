"""Build a release and push it to a registry: `make release REGISTRY=registry.example.com/matriarch`.

The registry gets the images and the chart. The output folder gets the wheel, the chart, `install.yaml`, the samples,
the list of images and their checksums. The chart and `install.yaml` pin the images by digest.

Nothing is pushed until every image has started, and has the known security fixes. The chart is pushed last and marks
the release as complete, so an interrupted run can be repeated.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import os
import re
import shutil
import sys
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from dev.clients.kubectl import Kubectl
from dev.clusters import existing
from dev.clusters.install import CHART, NAMESPACE, RELEASE
from dev.containers import citus, images
from dev.containers.images import Recipe
from dev.host import PROJECT, DevError, need_tools, run, say
from dev.machine.privileges import is_privileged
from dev.publishing import release_images
from dev.toolchain import programs
from matriarch import __version__

LOCAL_REGISTRY = "localhost/matriarch"
USUAL_PLATFORM = "linux/amd64"
WHEEL = f"matriarch-{__version__}-py3-none-any.whl"
SAMPLES = ("manifests/samples", "manifests/codepal", "manifests/flux", "manifests/argocd")
POSTGRES_IMAGES = {"17": "postgres", "18": "postgres-18"}

# Without a dot or a port, container tools would read the host as an account on Docker Hub.
_REGISTRY = re.compile(r"(?=[^/]*[.:])[a-z0-9][-.a-z0-9]*(:\d+)?(/[a-z0-9]+(([._]|__|-+)[a-z0-9]+)*)*")
_REBUILD = re.compile(r"[1-9a-z][0-9a-z]{0,19}")  # valid in a tag, a label and a semantic version
_CITUS_SETTING = re.compile(r'(?P<name>name: MATRIARCH_CITUS_IMAGE\s+value: )""')


@dataclass(frozen=True, slots=True)
class Release:
    registry: str
    version: str
    images: tuple[str, ...]
    plain_http: bool

    def reference(self, name: str) -> str:
        return f"{self.registry}/{name}:{self.version}"

    def recipe(self, name: str) -> Recipe:
        if name == "cli" and POSTGRES_IMAGES["18"] not in self.images:
            return images.command_recipe("17")
        return release_images.RECIPES[name]

    @property
    def helm_options(self) -> list[str]:
        return ["--plain-http"] if self.plain_http else []


def plan(
    registry: str, *, rebuild: str = "", postgres_18: bool = True, with_citus: bool = False, plain_http: bool = False
) -> Release:
    """Validate the options, and return the release that they describe."""
    registry = registry.rstrip("/")
    if not _REGISTRY.fullmatch(registry):
        raise DevError("set REGISTRY to a host and a path in lower case, as in REGISTRY=registry.example.com/matriarch")
    if rebuild and not _REBUILD.fullmatch(rebuild):
        raise DevError(f"REBUILD is {rebuild!r}; use up to 20 digits and lower-case letters, without a leading zero")
    names = [name for name in release_images.RECIPES if postgres_18 or name != POSTGRES_IMAGES["18"]]
    if with_citus:
        citus.options()  # Bad values are refused before the long builds.
        names.insert(names.index("postgres") + 1, citus.NAME)
    return Release(
        registry,
        version=f"{__version__}-{rebuild}" if rebuild else __version__,
        images=tuple(names),
        plain_http=plain_http or registry.startswith(("localhost:", "127.0.0.1:")),
    )


def publish(release: Release, out: Path, *, pushed: bool = False) -> None:
    """Push the release and write its files into `out`. With `pushed`, the images are already in the registry."""
    need_tools("skopeo")
    helm = _program("helm", "helm")
    kubectl = _program("kubectl", "kubebox")
    plain_http = release.plain_http
    # Moving a tag would let the registry delete digests that running clusters still use.
    if release_images.exists(release.reference(f"charts/{CHART.name}"), plain_http=plain_http) and not pushed:
        raise DevError(
            f"{release.registry} already has the release {release.version}; to publish new images, add a new suffix,"
            " as in REBUILD=$(date +%Y%m%d%H%M); to write only its files again, add PUSHED=1"
        )
    out.mkdir(parents=True, exist_ok=True)
    built = {} if pushed else _build_images(release)
    for name, image in built.items():
        release_images.push(image, release.reference(name), plain_http=plain_http)
    pins = {name: release_images.pinned(release.reference(name), plain_http=plain_http) for name in release.images}

    say(f"writing the files into {out}")
    uv = shutil.which("uv", path=Path(sys.executable).parent) or "uv"
    run(uv, "build", "--quiet", "--wheel", "--no-create-gitignore", "--out-dir", out, PROJECT, timeout=300)
    manifests = run(kubectl, "kustomize", PROJECT / "manifests/base", timeout=120)
    (out / "install.yaml").write_text(pin_manifests(manifests, pins, release.version))
    (out / "images.txt").write_text("".join(f"{pin}\n" for pin in pins.values()))
    local_files = ("--exclude=node_modules", "--exclude=generated")  # if the sample application has run in the checkout
    run("tar", "-czf", out / "samples.tar.gz", *local_files, "-C", PROJECT, *SAMPLES, timeout=60)
    chart = package_chart(helm, release, out)
    _write_checksums(out, ["images.txt", "install.yaml", WHEEL, chart.name, "samples.tar.gz"])
    run(helm, "push", chart, f"oci://{release.registry}/charts", *release.helm_options, timeout=300)
    if built:
        _report_platform(built["operator"])  # The build's output has scrolled away by now.


def _build_images(release: Release) -> dict[str, images.Image]:
    """Build for PLATFORM, else for the nodes of CLUSTER=existing, else for the container engine's own platform."""
    if os.environ.get("CLUSTER") == "existing" and not images.requested_platform():
        try:
            existing.default_platform(Kubectl(existing.kubeconfig()))
        except DevError as error:
            say(f"WARNING: building for this machine's platform, because that of the nodes is unknown: {error}")
    built: dict[str, images.Image] = {}
    for name in release.images:
        if name == citus.NAME:
            built[name] = citus.build(built["postgres"])
        else:
            built[name] = release_images.build(release.recipe(name))
        if len(built) == 1:  # The user can still interrupt the run before it pushes anything.
            _report_platform(built[name])
    return built


def _report_platform(image: images.Image) -> None:
    """Name the platform, and warn if it is a default that most clusters cannot run, as on Apple silicon."""
    platform = release_images.platform_of(image)
    if platform in (USUAL_PLATFORM, images.requested_platform()):
        say(f"the images are for {platform}")
        return
    say(
        f"WARNING: the images are for {platform}, like this machine, and do not start on amd64 nodes. For those, run"
        f" again with PLATFORM={USUAL_PLATFORM}, and with a new REBUILD if this release is already published."
        f" PLATFORM={platform} hides this warning."
    )


def pin_manifests(manifests: str, pins: Mapping[str, str], version: str) -> str:
    """Replace the local image names and the version label in the output of `manifests/base`."""
    local = {name: f"{LOCAL_REGISTRY}/{name}:{__version__}" for name in release_images.RECIPES}
    for old, new in ((local["operator"], pins["operator"]), (_postgres_setting(local), _postgres_setting(pins))):
        if old not in manifests:
            raise DevError(f"manifests/base does not name {old}; set its images to the version {__version__}")
        manifests = manifests.replace(old, new)
    if citus.NAME in pins:
        manifests, count = _CITUS_SETTING.subn(rf"\g<name>{pins[citus.NAME]}", manifests)
        if not count:
            raise DevError("manifests/base must give the operator an empty MATRIARCH_CITUS_IMAGE")
    label = "app.kubernetes.io/version"
    return manifests.replace(f"{label}: {__version__}\n", f"{label}: {version}\n")


def _postgres_setting(references: Mapping[str, str]) -> str:
    """Return the operator's MATRIARCH_POSTGRES_IMAGES."""
    by_major = {major: references[name] for major, name in POSTGRES_IMAGES.items() if name in references}
    return json.dumps(by_major, separators=(",", ":"))


def package_chart(helm: str, release: Release, out: Path) -> Path:
    """Write the release's chart into `out`, with the digests from the `images.txt` there."""
    with tempfile.TemporaryDirectory() as folder:
        chart = shutil.copytree(CHART, Path(folder, CHART.name))
        values = chart / "values.yaml"
        for path in (values, chart / "templates/_helpers.tpl"):
            path.write_text(path.read_text().replace(LOCAL_REGISTRY, release.registry))
        if POSTGRES_IMAGES["18"] not in release.images:
            values.write_text(values.read_text().replace('    "18": ""\n', ""))
        shutil.copy(out / "images.txt", chart)  # The template `matriarch.pinned` reads it.
        versions = ("--version", release.version, "--app-version", release.version)
        run(helm, "package", chart, *versions, "--destination", out, timeout=120)
    return out / f"{CHART.name}-{release.version}.tgz"


def _write_checksums(out: Path, names: Sequence[str]) -> None:
    sums = (f"{hashlib.sha256((out / name).read_bytes()).hexdigest()}  {name}\n" for name in names)
    (out / "SHA256SUMS").write_text("".join(sums))


def _program(name: str, provider: str) -> str:
    """Return the machine's program or the cached one. Root on Linux fetches it, as `make setup` would."""
    if found := shutil.which(name) or shutil.which(name, path=programs.BIN):
        return found
    if not is_privileged():
        raise DevError(f"install {name}, which a release needs on the PATH")
    programs.ensure_all([provider])
    return str(programs.BIN / name)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--registry", required=True)
    parser.add_argument("--out", type=Path, default=PROJECT / "dist")
    parser.add_argument("--rebuild", default="", help="a suffix for the version of the images and the chart")
    parser.add_argument("--without-18", action="store_true", help="leave out the image for PostgreSQL 18")
    parser.add_argument("--citus", action="store_true", help="add the image with Citus, whose licence is the AGPL")
    parser.add_argument("--plain-http", action="store_true", help="the registry has no TLS (default for localhost)")
    parser.add_argument("--pushed", action="store_true", help="use the images that the registry has for this version")
    args = parser.parse_args()
    try:
        release = plan(
            args.registry,
            rebuild=args.rebuild,
            postgres_18=not args.without_18,
            with_citus=args.citus,
            plain_http=args.plain_http,
        )
        publish(release, args.out, pushed=args.pushed)
    except (DevError, OSError) as error:
        sys.exit(f"release: {error}")
    chart = f"oci://{release.registry}/charts/{CHART.name} --version {release.version}"
    print("Install it with one of:")
    print(f"  helm install {RELEASE} {chart} -n {NAMESPACE} --create-namespace --wait", *release.helm_options)
    print(f"  kubectl apply --server-side -f {args.out / 'install.yaml'}")
    print(f"Without Kubernetes: docker run --rm {release.reference('cli')} --help")


if __name__ == "__main__":
    main()
