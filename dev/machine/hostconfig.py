"""Pass the host's apt, pip and npm settings to image builds as build secrets.

A company's mirror, proxy or certificate authority is part of the machine, never of the project or of an image. A secret
is mounted for one build step and leaves no trace in the layer. A machine with nothing special hands nothing over.
"""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from pathlib import Path

from dev.host import DevError, run, say

_CA_VARIABLES = ("PIP_CERT", "SSL_CERT_FILE", "REQUESTS_CA_BUNDLE")
_PIP = ("index-url", "extra-index-url", "trusted-host", "proxy", "timeout", "default-timeout")
_NPM = ("registry", "proxy", "https-proxy")
_PROXIES = ("http_proxy", "https_proxy", "no_proxy")
_DEBIAN_ORG = re.compile(r"https?://[\w.-]+\.debian\.org/debian(-security)?")
_DEBIAN_KEYRING = re.compile(r"(/\S*)?/debian-archive-keyring\.(gpg|pgp)")
_ONE_LINE = re.compile(r"\s*deb\s+(?:\[(?P<options>[^]]*)\]\s*)?(?P<uri>\S+)\s+(?P<suite>\S+)(?P<components>.*)")
_PIP_SETTING = re.compile(r"(?:global|install|user|site|:env:)\.([a-z-]+)='(.*)'$")  # such as global.timeout='60'
_MIRROR_FILE = re.compile(r"mirror\+file:(?://)?(/.+)")


@dataclass(frozen=True, slots=True)
class Archives:
    """Where this machine gets Debian itself, and its security updates; None where apt's sources name none."""

    main: str | None = None
    security: str | None = None

    def sources(self, suite: str) -> str:
        """Render a sources.list for `suite`. It includes any security archive, or images would lack known fixes."""
        lines = [f"deb {self.main} {suite} main", f"deb {self.main} {suite}-updates main"] if self.main else []
        lines += [f"deb {self.security} {suite}-security main"] if self.security else []
        return "".join(f"{line}\n" for line in lines)


@dataclass(frozen=True, slots=True)
class AptSource:
    """One suite of one repository of binary packages."""

    uri: str
    suite: str
    components: list[str]
    keyring: str


def debian_archives(sources: Path = Path("/etc/apt")) -> Archives:
    """Return the first Debian archive of each kind in apt's sources."""
    files = [sources / "sources.list", *sorted(sources.glob("sources.list.d/*"))]
    texts = [path.read_text() for path in files if path.suffix in {".list", ".sources"} and path.is_file()]
    return archives_in("\n\n".join(texts), _verified_mirrors())


def archives_in(text: str, verified: Collection[str] = ()) -> Archives:
    """Return the first Debian archives that apt sources (one-line or deb822) name.

    Vendors also use the path /debian, Debian's suite names and the component main. A source therefore counts only if it
    is on debian.org, must be signed with Debian's keyring, or is one of the `verified` addresses.
    """
    main = security = None
    for source in _parse_sources(text):
        is_debian = (
            source.uri in verified or _DEBIAN_ORG.fullmatch(source.uri) or _DEBIAN_KEYRING.fullmatch(source.keyring)
        )
        if not is_debian or "main" not in source.components:
            continue
        if source.suite.endswith("-security"):
            security = security or _http_address(source.uri)
        elif source.suite.isalpha():  # The repository of a suite such as trixie-debug may lack the base system.
            main = main or _http_address(source.uri)
    return Archives(main, security)


def _verified_mirrors() -> set[str]:
    """Return the repositories whose downloaded Release file names Debian as its origin."""
    try:
        listed = run("apt-get", "indextargets", "--format", "$(REPO_URI)", "Origin: Debian", timeout=60)
    except DevError:  # This machine has no apt.
        return set()
    return {uri.rstrip("/") for uri in listed.split()}


def _parse_sources(text: str) -> Iterator[AptSource]:
    for paragraph in re.split(r"\n\s*\n", text):
        lines = [line.partition("#")[0] for line in paragraph.splitlines()]
        yield from _one_line_sources(lines)
        yield from _deb822_sources(lines)


def _one_line_sources(lines: list[str]) -> Iterator[AptSource]:
    """Parse lines of the form `deb [OPTIONS] URI SUITE COMPONENT...`."""
    for entry in filter(None, map(_ONE_LINE.match, lines)):
        keyring = re.search(r"signed-by=(\S+)", entry["options"] or "")
        components = entry["components"].split()
        yield AptSource(entry["uri"].rstrip("/"), entry["suite"], components, keyring[1] if keyring else "")


def _deb822_sources(lines: list[str]) -> Iterator[AptSource]:
    """Parse one paragraph of `Name: values` fields. An indented line continues the field before it."""
    unfolded = re.sub(r"\n[ \t]+", " ", "\n".join(lines))
    fields: dict[str, list[str]] = {}
    for line in unfolded.splitlines():
        name, _, value = line.partition(":")
        fields[name.lower()] = value.split()
    if "deb" in fields.get("types", []) and fields.get("enabled", ["yes"]) == ["yes"]:
        signed_by = " ".join(fields.get("signed-by", []))
        for uri in fields.get("uris", []):
            for suite in fields.get("suites", []):
                yield AptSource(uri.rstrip("/"), suite, fields.get("components", []), signed_by)


def _http_address(uri: str) -> str | None:
    """Return an address that a build can use. Debian's cloud images name a file with one mirror on each line."""
    candidates = [uri]
    if mirrors := _MIRROR_FILE.fullmatch(uri):
        path = Path(mirrors[1])
        candidates = path.read_text().splitlines() if path.is_file() else []
    return next((line.split()[0].rstrip("/") for line in candidates if re.match(r"https?://", line)), None)


def _ca_bundle() -> Path | None:
    named = [os.environ[name] for name in _CA_VARIABLES if os.environ.get(name)]
    for name in [*named, "/etc/ssl/certs/ca-certificates.crt"]:
        path = Path(name)
        if path.is_file():
            return path
    return None


def _pip_settings() -> dict[str, str]:
    pip = shutil.which("pip") or shutil.which("pip3")
    text = run(pip, "config", "list") if pip else ""
    settings = {}
    for line in text.splitlines():
        if match := _PIP_SETTING.match(line):
            name, value = match.groups()
            if name in _PIP:
                settings[name.removeprefix("default-")] = value  # default-timeout is an alias of timeout
    return settings


def _npm_settings() -> dict[str, str]:
    """Return the host's npm registry and proxies. npm prints `null` for a setting that it lacks."""
    if not shutil.which("npm"):
        return {}
    try:
        text = run("npm", "config", "get", "--no-update-notifier", *_NPM, timeout=60)
    except DevError:  # Only the sample needs npm, so a broken one must not stop the other builds.
        return {}
    settings = {}
    for line in text.splitlines():
        name, _, value = line.partition("=")
        if name in _NPM and value != "null":
            settings[name] = value
    return settings


def apt_settings() -> list[str]:
    """Return the host's apt settings for proxies and date checks (mirrors lag). Signatures are always checked."""
    dump = run("apt-config", "dump", "--format", '%f "%v";%n') if shutil.which("apt-config") else ""
    relevant = re.compile(r"Acquire::(Check-Valid-Until|Check-Date|https?::Proxy)\b")
    return [line for line in dump.splitlines() if relevant.match(line) and not line.endswith('"";')]


def write_secrets(folder: Path) -> dict[str, Path]:
    """Build secrets by id: `ca` (certificates), `pip` (pip.conf), `npm` (npmrc), `apt` (apt.conf), `sources` (apt's).

    A build step reads them from /run/secrets/ID and must work without them.
    """
    folder.mkdir(parents=True, exist_ok=True)
    folder.chmod(0o700)
    secrets: dict[str, Path] = {}
    ca_bundle = _ca_bundle()
    if ca_bundle:
        secrets["ca"] = ca_bundle
    pip = _pip_settings()
    if ca_bundle:
        pip["cert"] = "/run/secrets/ca"
    secrets["pip"] = folder / "pip.conf"
    secrets["pip"].write_text("[global]\n" + "".join(f"{k} = {v}\n" for k, v in pip.items()))
    npm = _npm_settings()
    if ca_bundle:
        npm["cafile"] = "/run/secrets/ca"
    secrets["npm"] = folder / "npmrc"
    secrets["npm"].write_text("".join(f"{k}={v}\n" for k, v in npm.items()))
    apt = ['Acquire::Retries "3";', *apt_settings()]
    if ca_bundle:
        apt.append('Acquire::https::CAInfo "/run/secrets/ca";')
    for name in _PROXIES[:2]:
        value = os.environ.get(name) or os.environ.get(name.upper())
        if value:
            apt.append(f'Acquire::{name.removesuffix("_proxy")}::Proxy "{value}";')
    archives = debian_archives()
    if archives.main:
        secrets["sources"] = folder / "sources.list"
        secrets["sources"].write_text(archives.sources("trixie"))
        if not archives.security:
            say("apt's sources name no debian-security archive: the images are built without Debian's security updates")
        apt += ['Dir::Etc::SourceList "/run/secrets/sources";', 'Dir::Etc::SourceParts "/dev/null";']
    secrets["apt"] = folder / "apt.conf"
    secrets["apt"].write_text("\n".join(apt) + "\n")
    return secrets
