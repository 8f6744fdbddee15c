"""Builds the images `localhost/matriarch/{postgres,operator}` and keeps them as archives that nodes can import.

    python -m dev.images build            build what is missing; prints names and archives as JSON
    python -m dev.images build postgres-18   an image that is built only when it is named; so is cli
    python -m dev.images build --env      the same as lines for a shell
    python -m dev.images build --packages "a b"      add Debian packages to the PostgreSQL images
    python -m dev.images build --package-source pgdg   take PostgreSQL from its project's apt repository
    python -m dev.images build --platform linux/amd64   build for another architecture
    python -m dev.images build --refresh  pull the base and install Debian's current packages
    python -m dev.images names            what the names would be, without building

Docker builds the images if its engine answers, and buildah otherwise. A tag is a hash of the sources, the options and
the time of the last refresh. An image whose tag exists is not built again.

Each option is also a variable, which applies wherever the development tools build or name an image:
MATRIARCH_PACKAGES, MATRIARCH_PACKAGE_SOURCE, MATRIARCH_PLATFORM and MATRIARCH_REFRESH=1. MATRIARCH_TESTING_ARCHIVE
replaces the mirror for what comes from Debian testing, for example with a snapshot. MATRIARCH_PGDG_MIRROR replaces the
PostgreSQL project's repository and its archive, and MATRIARCH_PGDG_KEY names the file with that mirror's public key.
"""

from __future__ import annotations

import argparse
import base64
import contextlib
import functools
import hashlib
import json
import os
import platform
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path

from dev.containers import base
from dev.host import CACHE, PROJECT, STATE, DevError, lock, run, say, succeeds
from dev.machine.hostconfig import write_secrets
from dev.machine.privileges import can_build_images

REGISTRY_BASE = "docker.io/library/debian:trixie-slim"
ARCHIVES = CACHE / "images"
KEPT = 4  # archives of each image that stay in the cache
LAST_REFRESH = STATE / "images-refreshed"  # not in the cache: without this file, builds would return to older images
PLATFORMS = ("linux/amd64", "linux/arm64")

# apt would remove a package whose name is followed by -
_PACKAGE_NAME = re.compile(r"[a-z0-9][a-z0-9.+-]*[a-z0-9+](=\d[\w.+~-]*)?")
_PACKAGE_ERROR = re.compile(r"^(?:#\d+ [\d.]+ )?(PACKAGES: .*)", re.MULTILINE)  # BuildKit prefixes the step and time
_WARNING = re.compile(r"^(?:#\d+ [\d.]+ )?(WARNING: (?:the mirror|version) .*|W: Failed to fetch .*)", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Recipe:
    """One image: the folder of its Containerfile, its lock, the package that is copied in last; all below `root`.

    An image with a `parent` adds a newer PostgreSQL to the runtime of that image, and has its lock. With PGDG's
    packages, the parent's Containerfile installs both versions instead.
    """

    name: str
    root: Path
    parent_name: str = ""

    @property
    def parent(self) -> Recipe | None:
        return Recipe(self.parent_name, self.root) if self.parent_name and package_source() == "debian" else None

    @property
    def folder(self) -> Path:
        """The Containerfile and what else it builds from."""
        return self.root / "images" / (self.name if self.parent else self.parent_name or self.name)

    @property
    def containerfile(self) -> Path:
        return self.folder / "Containerfile"

    @property
    def requirements(self) -> Path:
        return self.root / "requirements" / f"{self.parent_name or self.name}.txt"

    @property
    def package(self) -> Path:
        return self.root / "operator" / "matriarch"

    def copied_to(self, root: Path) -> Recipe:
        """Return the recipe for a copy of its files, so that the build matches the hash even if the tree is edited.

        The copy holds exactly what the Containerfile may copy, so that nothing else of the tree can reach an image.
        """
        copy = replace(self, root=root)
        copy.requirements.parent.mkdir(parents=True, exist_ok=True)
        recipe: Recipe | None = self
        while recipe is not None:
            shutil.copy2(recipe.requirements, copy.requirements.parent)
            shutil.copytree(recipe.folder, replace(recipe, root=root).folder)
            recipe = recipe.parent
        shutil.copytree(self.package, copy.package, ignore=shutil.ignore_patterns("__pycache__"))
        return copy


@dataclass(frozen=True, slots=True)
class CommandRecipe(Recipe):
    """The image of the command. It adds a lock of its own to a PostgreSQL image, whatever the package source is."""

    @property
    def parent(self) -> Recipe:
        return replace((RECIPES | ON_DEMAND)[self.parent_name], root=self.root)

    @property
    def requirements(self) -> Path:
        return self.root / "requirements" / f"{self.name}.txt"


@dataclass(frozen=True, slots=True)
class Image:
    """A built image: the name that manifests use and the archive that nodes import."""

    name: str
    archive: Path


RECIPES = {name: Recipe(name, PROJECT) for name in ("postgres", "operator")}
"""The images that every installation needs."""
ON_DEMAND = {"postgres-18": Recipe("postgres-18", PROJECT, parent_name="postgres")}
"""The images that are built only for the tests and users that ask for them."""


def postgres_recipe(version: str) -> Recipe:
    """Return the recipe of the image for a PostgreSQL major version."""
    return RECIPES["postgres"] if version == "17" else ON_DEMAND[f"postgres-{version}"]


def command_recipe(version: str = "18") -> Recipe:
    """Return the recipe of the command's image, with PostgreSQL's programs up to this major version."""
    return CommandRecipe("cli", PROJECT, parent_name=postgres_recipe(version).name)


def digest(parts: Iterable[tuple[str, bytes]]) -> str:
    """Hash named contents to 12 hex digits, independent of their order and of file times."""
    h = hashlib.sha256()
    for name, content in sorted(parts):
        h.update(f"{len(name)}:{name}:{len(content)}:".encode())
        h.update(content)
    return h.hexdigest()[:12]


def extra_packages() -> list[str]:
    """Return the Debian packages that MATRIARCH_PACKAGES adds to the PostgreSQL images."""
    names = sorted(set(os.environ.get("MATRIARCH_PACKAGES", "").split()))
    for name in names:
        if not _PACKAGE_NAME.fullmatch(name):
            raise DevError(
                f"PACKAGES: {name!r} is not a package name; separate Debian's package names with spaces, "
                'as in "postgresql-17-postgis-3 postgresql-17-repack"'
            )
    return names


def package_source() -> str:
    """Return where PostgreSQL and its extensions come from: `debian`, or `pgdg` for the PostgreSQL project."""
    source = os.environ.get("MATRIARCH_PACKAGE_SOURCE") or "debian"
    if source not in {"debian", "pgdg"}:
        raise DevError(f"PACKAGE_SOURCE is {source!r}; set it to debian or pgdg")
    return source


def mirror_arguments(source: str) -> dict[str, str]:
    """Return the mirror and the key for the apt repository PGDG or CITUS.

    These are build arguments and not secrets, so that another mirror or key never reuses a cached layer.
    """
    url, key_file = (os.environ.get(f"MATRIARCH_{source}_{name}", "") for name in ("MIRROR", "KEY"))
    if url and not re.fullmatch(r"https?://[^@\s]+", url):
        raise DevError(
            f"MATRIARCH_{source}_MIRROR must be an HTTP(S) URL without credentials, because the image records it"
        )
    key = Path(key_file).read_bytes() if Path(key_file).is_file() else b""
    if key_file and (b"BEGIN PGP PUBLIC KEY" not in key or b"PRIVATE KEY" in key):
        raise DevError(f"MATRIARCH_{source}_KEY: {key_file} is not a file from `gpg --export --armor`")
    return {f"{source}_MIRROR": url, f"{source}_KEY": base64.b64encode(key).decode()}


def requested_platform() -> str:
    """Return the platform to build for, or "" for the engine's own."""
    name = os.environ.get("MATRIARCH_PLATFORM", "")
    if not name and os.environ.get("DOCKER_DEFAULT_PLATFORM") and engine() == "docker":
        name = os.environ["DOCKER_DEFAULT_PLATFORM"]
    name = name.removesuffix("/v8")
    if name and name not in PLATFORMS:
        raise DevError(f"cannot build for the platform {name!r}; choose {' or '.join(PLATFORMS)}")
    return name


def _foreign_platform() -> str:
    """Return the requested platform unless it is the engine's own, which needs neither emulation nor another tag."""
    name = requested_platform()
    if not name:
        return ""
    if engine() == "docker":
        native = run("docker", "version", "--format", "{{.Server.Os}}/{{.Server.Arch}}", timeout=30).strip()
    else:
        native = {"x86_64": "linux/amd64", "aarch64": "linux/arm64"}.get(platform.machine(), "")
    return "" if name == native else name


def _platform_flags() -> list[str]:
    return ["--platform", name] if (name := requested_platform()) else []


def last_refresh() -> str:
    """Return the time of this machine's last refresh, or "" if there was none."""
    try:
        return LAST_REFRESH.read_text().strip()
    except FileNotFoundError:
        return ""


def _refresh_if_requested() -> None:
    """Pull the base and record the time, which gives this and all later builds new tags and new layers.

    The time is a build argument of the first stage. Unlike `--no-cache`, that also keeps later builds from reusing
    older layers. A bootstrapped base cannot be pulled, but that stage upgrades all its packages.
    """
    with lock(CACHE / "refresh.lock"):
        request = os.environ.get("MATRIARCH_REFRESH", "")
        if request in {"", "0"}:
            return
        if request != "1":
            raise DevError(f"REFRESH is {request!r}; set it to 1, or leave it out")
        if not base_image().startswith("localhost/"):
            say(f"pulling {base_image()}")
            run(engine(), "pull", *_platform_flags(), base_image())
        unfinished = _folder(LAST_REFRESH.parent) / f"{LAST_REFRESH.name}.new"
        unfinished.write_text(datetime.now(UTC).isoformat())
        unfinished.replace(LAST_REFRESH)
        del os.environ["MATRIARCH_REFRESH"]  # One refresh serves all images of this process and of its children.


def _image_for_package(name: str) -> str:
    """Return the image that installs a package. The image for 18 inherits all but its own from that for 17."""
    return "postgres-18" if name.startswith("postgresql-18-") else "postgres"


def _build_arguments(recipe: Recipe) -> dict[str, str]:
    if isinstance(recipe, CommandRecipe):  # All options apply to its parent.
        return {}
    installs_for = {recipe.name, recipe.folder.name}
    arguments = {
        "REFRESH": last_refresh(),
        "PACKAGES": " ".join(name for name in extra_packages() if _image_for_package(name) in installs_for),
    }
    if recipe.name != "operator" and package_source() == "pgdg":
        arguments |= {"PACKAGE_SOURCE": "pgdg", "MAJOR": recipe.name.partition("-")[2], **mirror_arguments("PGDG")}
    elif recipe.name != "operator":
        arguments["TESTING_ARCHIVE"] = os.environ.get("MATRIARCH_TESTING_ARCHIVE", "")
    return {name: value for name, value in arguments.items() if value}


def _runtime_parts(recipe: Recipe, base_id: str) -> list[tuple[str, bytes]]:
    files = {"requirements": recipe.requirements}
    files |= {path.name: path for path in recipe.folder.iterdir() if path.is_file()}
    files |= {path.name: path for path in recipe.package.rglob("*.c")}  # compiled into the runtime stage
    base_id = runtime_tag(recipe.parent, base_id) if recipe.parent else base_id
    settings = {"base": base_id, "platform": _foreign_platform(), **_build_arguments(recipe)}
    return [
        *((name, value.encode()) for name, value in settings.items() if value),
        *((name, path.read_bytes()) for name, path in files.items()),
    ]


def runtime_tag(recipe: Recipe, base_id: str) -> str:
    """Changes with everything but the project's Python code."""
    return digest(_runtime_parts(recipe, base_id))


def image_tag(recipe: Recipe, base_id: str) -> str:
    """Changes with everything that goes into the image."""
    code = (
        (str(path.relative_to(recipe.package)), path.read_bytes())
        for path in recipe.package.rglob("*")
        if path.is_file() and "__pycache__" not in path.parts
    )
    return digest([*_runtime_parts(recipe, base_id), *code])


@functools.cache
def engine() -> str:
    """`docker` when its engine answers, otherwise `buildah`. MATRIARCH_ENGINE overrides."""
    chosen = os.environ.get("MATRIARCH_ENGINE")
    if chosen:
        if chosen not in {"docker", "buildah"}:
            raise DevError(f"MATRIARCH_ENGINE is `{chosen}`; it must be docker or buildah")
        return chosen
    return "docker" if _succeeds_within(10, "docker", "version", "--format", "{{.Server.Version}}") else "buildah"


def _succeeds_within(seconds: float, *argv: str) -> bool:
    try:
        run(*argv, timeout=seconds)
    except DevError:
        return False
    return True


def need_buildx() -> None:
    if not succeeds("docker", "buildx", "version", timeout=60):
        raise DevError("building the images needs Docker's buildx; install docker-buildx or docker-buildx-plugin")


def _need_engine() -> None:
    if engine() == "docker":
        need_buildx()
        return
    if not shutil.which("buildah") or not (os.environ.get("MATRIARCH_BASE") or can_build_images()):
        raise DevError(
            "building the images needs Docker, but `docker version` reaches no engine; start Docker and try again. "
            "On Debian or Ubuntu, a privileged root can use buildah instead, which `make setup` installs"
        )


@functools.cache
def base_image() -> str:
    """Return MATRIARCH_BASE or Debian's base. Docker prefers the registry's, and buildah a bootstrapped one."""
    if os.environ.get("MATRIARCH_BASE"):
        return os.environ["MATRIARCH_BASE"]
    if engine() == "docker" and (
        not base.can_bootstrap()
        or succeeds("docker", "image", "inspect", REGISTRY_BASE)
        or _succeeds_within(120, "docker", "pull", *_platform_flags(), REGISTRY_BASE)
    ):
        return REGISTRY_BASE
    if can_build_images() and not base.can_bootstrap():
        return REGISTRY_BASE
    return f"{base.NAME}-{base.key()}"


def _make_base() -> str:
    name = base_image()
    if name.startswith(base.NAME):
        if foreign := _foreign_platform():
            raise DevError(
                f"a bootstrapped base has this machine's architecture; to build for {foreign}, use Docker with "
                f"access to {REGISTRY_BASE}, or name a base for that platform in MATRIARCH_BASE"
            )
        base.ensure()
        if engine() == "docker" and not succeeds("docker", "image", "inspect", name):
            with tempfile.TemporaryDirectory(dir=_folder(CACHE)) as folder:
                run("buildah", "push", name, f"docker-archive:{folder}/base.tar:{name}")
                run("docker", "load", "--input", f"{folder}/base.tar")
    return name


def _folder(path: Path) -> Path:
    path.mkdir(parents=True, exist_ok=True)
    return path


def _exists(name: str) -> bool:
    return (
        succeeds("docker", "image", "inspect", name)
        if engine() == "docker"
        else succeeds("buildah", "inspect", "--type", "image", name)
    )


def _build(containerfile: Path, context: Path, target: str, name: str, log_name: str, **arguments: str) -> None:
    """Build one stage of a Containerfile, with those of the build arguments that are not empty."""
    _need_engine()
    if engine() == "docker":
        argv = ["docker", "build"]
    else:
        # Unlike BuildKit, buildah runs one stage at a time by default, and needs seconds to find each cached layer.
        argv = ["buildah", "build", "--isolation", "chroot", "--jobs", "8"]
        if "RUNTIME" not in arguments:  # Steps after the project's code are never reused, so they share one commit.
            argv.append("--layers")
    for key, value in {**arguments, "BASE": _make_base()}.items():
        argv += ["--build-arg", f"{key}={value}"] if value else []
    say(f"building {name}")
    argv += [*_platform_flags(), "--network", "host", "--target", target, "--tag", name]
    log = _folder(CACHE / "logs") / f"image-{log_name}-{target}.log"
    with tempfile.TemporaryDirectory(prefix="matriarch-secrets-") as folder, log.open("w") as f:
        for key, path in write_secrets(Path(folder)).items():
            argv += ["--secret", f"id={key},src={path}"]
        result = subprocess.run(
            [*argv, "--file", str(containerfile), str(context)],
            stdout=f,
            stderr=f,
            stdin=subprocess.DEVNULL,
            timeout=3600,
            check=False,
            umask=0o022,  # buildah passes it on to the build steps
            env={**os.environ, "DOCKER_BUILDKIT": "1"},
        )
    if result.returncode:
        raise DevError(f"building {name} failed (the full log is {log}):\n{_cause(log.read_text(errors='replace'))}")
    for warning in dict.fromkeys(_WARNING.findall(log.read_text(errors="replace"))):
        say(warning)


def _cause(log: str) -> str:
    """Return what explains a failed build: the Containerfile's own message, or else the end of the log."""
    if found := _PACKAGE_ERROR.search(log):
        return found[1]
    if "exec format error" in log.lower():
        return "this machine cannot run programs of the requested platform; install qemu-user-static, or build there"
    return "\n".join(line[:300] for line in log.splitlines()[-25:])


def dependencies() -> str:
    """Return a hash of all the images' inputs except the project's own code."""
    return digest((name, runtime_tag(recipe, base_image()).encode()) for name, recipe in RECIPES.items())


@contextlib.contextmanager
def _copied(recipe: Recipe) -> Iterator[Recipe]:
    with tempfile.TemporaryDirectory(prefix="matriarch-build-") as folder:
        yield recipe.copied_to(Path(folder))


def runtime(recipe: Recipe) -> str:
    """Return the name of the image without the project's code, building it if necessary."""
    _refresh_if_requested()
    with _copied(recipe) as copy:
        return _runtime(copy)


def _runtime(copy: Recipe) -> str:
    name = f"localhost/matriarch/{copy.name}-runtime:{runtime_tag(copy, base_image())}"
    with lock(CACHE / f"build-{copy.name}.lock"):
        if not _exists(name):
            parent = _parent(copy)
            _build(copy.containerfile, copy.root, "runtime", name, copy.name, PARENT=parent, **_build_arguments(copy))
    return name


def _parent(copy: Recipe) -> str:
    return _runtime(copy.parent) if copy.parent else ""


def image_name(recipe: Recipe) -> str:
    """The name that the image of these sources has."""
    return f"localhost/matriarch/{recipe.name}:{image_tag(recipe, base_image())}"


def build(recipe: Recipe) -> Image:
    """Return the image of the current sources, building and exporting it if necessary."""
    _refresh_if_requested()
    with _copied(recipe) as copy:
        image = archived(image_name(copy))
        with contextlib.suppress(FileNotFoundError):
            os.utime(image.archive)  # the newest are kept
            return image
        runtime_name = _runtime(copy)
        parent = _parent(copy)
        with lock(CACHE / f"build-{copy.name}.lock"):
            if not _exists(image.name):
                arguments = _build_arguments(copy)
                if parent or engine() != "docker":  # BuildKit finds the runtime stage in its cache
                    arguments |= {"RUNTIME": runtime_name, "PARENT": parent}
                _build(copy.containerfile, copy.root, "image", image.name, copy.name, **arguments)
            export(image)
            _prune(copy.name, keep=image)
    return image


def build_file(
    name: str, containerfile: Path, context: Mapping[str, bytes] | None = None, /, **arguments: str
) -> Image:
    """Build an auxiliary image from a Containerfile. `context` has the files that it copies, by relative path."""
    files = context or {}
    inputs = {"base": base_image() + _foreign_platform(), "Containerfile": containerfile.read_text(), **arguments}
    settings = [(key, value.encode()) for key, value in inputs.items()]
    tag = digest([*settings, *files.items()])
    image = archived(f"localhost/matriarch/{name}:{tag}")
    with lock(CACHE / f"build-{name}.lock"):
        if not image.archive.exists():
            if not _exists(image.name):
                with tempfile.TemporaryDirectory(prefix="matriarch-build-") as folder:
                    for path, content in files.items():
                        Path(folder, path).parent.mkdir(parents=True, exist_ok=True)
                        Path(folder, path).write_bytes(content)
                    _build(containerfile, Path(folder), "image", image.name, name, **arguments)
            export(image)
            _prune(name, keep=image)
    return image


def archived(name: str) -> Image:
    """Where the archive of an image is kept."""
    return Image(name=name, archive=ARCHIVES / f"{name.rsplit('/', 1)[1].replace(':', '-')}.tar")


def export(image: Image) -> None:
    """Write an image's archive atomically, unless it exists."""
    if image.archive.exists():
        return
    staging = _folder(image.archive.parent) / f"{image.archive.name}.{os.getpid()}.half"
    staging.unlink(missing_ok=True)
    if engine() == "docker":
        run("docker", "save", "--output", staging, image.name)
    else:
        run("buildah", "push", "--quiet", image.name, f"docker-archive:{staging}:{image.name}")
    staging.rename(image.archive)


def load(image: Image) -> None:
    """Give the engine an image of which only the archive is left, so that a build can start from it."""
    if _exists(image.name):
        return
    if engine() == "docker":
        run("docker", "load", "--input", image.archive)
    else:
        run("buildah", "pull", "--quiet", f"docker-archive:{image.archive}")


def _prune(repository: str, keep: Image) -> None:
    archives = sorted(ARCHIVES.glob(f"{repository}-????????????.tar"), key=lambda p: p.stat().st_mtime, reverse=True)
    for old in archives[KEPT:]:
        if old != keep.archive:
            name = f"localhost/matriarch/{repository}:{old.stem.rsplit('-', 1)[1]}"
            succeeds("docker" if engine() == "docker" else "buildah", "rmi", name)
            old.unlink(missing_ok=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    verbs = parser.add_subparsers(dest="verb", required=True)
    recipes = RECIPES | ON_DEMAND | {"cli": command_recipe()}
    for verb in ("build", "names"):
        sub = verbs.add_parser(verb)
        sub.add_argument("image", nargs="*", choices=[*recipes, "all", []], help="default: postgres and operator")
        sub.add_argument("--env", action="store_true", help="lines for a shell instead of JSON")
        sub.add_argument("--packages", help="Debian packages to add to the PostgreSQL images, separated by spaces")
        sub.add_argument("--package-source", help="debian (default), or pgdg for the PostgreSQL project's packages")
        sub.add_argument("--platform", help=f"{' or '.join(PLATFORMS)} (default: the engine's own)")
        if verb == "build":
            sub.add_argument("--refresh", action="store_const", const="1", help="pick up Debian's security updates")
    args = parser.parse_args()
    for option in ("packages", "package_source", "platform", "refresh"):
        if (value := getattr(args, option, None)) is not None:
            os.environ[f"MATRIARCH_{option.upper()}"] = value
    try:
        _build_arguments(RECIPES["postgres"])  # Bad options are refused before a refresh is recorded.
        requested_platform()
        chosen = [*RECIPES, *ON_DEMAND] if "all" in args.image else args.image or list(RECIPES)
        images = {n: build(recipes[n]) if args.verb == "build" else archived(image_name(recipes[n])) for n in chosen}
    except DevError as e:
        sys.exit(f"images: {e}")
    if args.env:
        for name, image in images.items():
            print(f"MATRIARCH_{name.upper().replace('-', '_')}_IMAGE={image.name}")
    else:
        print(json.dumps({n: {"name": i.name, "archive": str(i.archive)} for n, i in images.items()}, indent=2))
