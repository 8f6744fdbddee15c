"""Read kubeconfig files as kubectl does. Only the CLI and processes outside a Pod import this module.

docs/decisions/kubernetes-client.md explains why the loader of the `kubernetes` package is not used. A parser's error
messages can quote credentials, so they are never shown.
"""

from __future__ import annotations

import base64
import ssl
import tempfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import quote

import yaml

from matriarch.common.errors import Refused

_SECTIONS = ("clusters", "users", "contexts")
_MALFORMED = (AttributeError, KeyError, TypeError, ValueError)


@dataclass(frozen=True, slots=True, kw_only=True)
class KubeContext:
    """The server and the identity of one context."""

    server: str
    namespace: str
    tls: ssl.SSLContext | None
    server_name: str | None
    proxy: str | None = field(repr=False)
    by_certificate: bool
    authorization: str | None = field(repr=False)
    token_file: Path | None
    renew: Callable[[], str | None] | None
    """Runs the credential plugin again and returns the new Authorization header. Blocks."""
    impersonation: tuple[tuple[str, str], ...]
    """Headers for every request."""


@dataclass(frozen=True, slots=True)
class _Entry:
    """A cluster, user or context. Its paths are relative to the directory of the file that defines it."""

    fields: dict[str, Any] = field(repr=False)
    folder: Path

    def file(self, key: str, scratch: str) -> Path | None:
        """Return the file with this certificate or key. Inline data has priority, and is written into `scratch`."""
        if inline := self.fields.get(f"{key}-data"):
            path = Path(scratch, key)
            path.write_bytes(base64.b64decode(inline))
            return path
        return Path(self.folder, self.fields[key]).resolve(strict=True) if key in self.fields else None


def load_context(paths: Sequence[Path], name: str | None) -> KubeContext:
    """Merge the files as kubectl does and log in to the named context, by default the current one.

    Raises:
        Refused: the files are missing or invalid, or ask for something that is not supported.
        Unavailable: the credential plugin failed.
    """
    files = _read_files(paths)
    origin = ", ".join(map(str, files or paths))
    current_contexts = (document.get("current-context") for document in files.values())
    name = name or next(filter(None, current_contexts), None)
    if not name:
        raise Refused(f"{origin} names no current-context: choose one with `kubectl config use-context`.")

    def entry(section: str, wanted: object) -> _Entry:
        for path, document in files.items():
            for item in document.get(section) or []:
                if item["name"] == wanted:
                    fields = item.get(section.removesuffix("s")) or {}
                    return _Entry({key: value for key, value in fields.items() if value}, path.absolute().parent)
        raise Refused(f"{origin} has no entry {wanted!r} under {section}.")

    problem = f"The context {name!r} of {origin} can't be used"
    try:
        context = entry("contexts", name).fields
        cluster = entry("clusters", context.get("cluster", ""))
        user = entry("users", context["user"]) if "user" in context else _Entry({}, Path())
        if reason := _unsupported(cluster.fields, user.fields):
            raise Refused(f"{problem}: {reason}.")
        return _log_in(cluster, user, str(context.get("namespace", "default")))
    except OSError as error:  # includes ssl.SSLError
        cause = f"{error.filename}: {error.strerror}" if error.filename else error.strerror
        raise Refused(f"{problem}: {cause}.") from None
    except _MALFORMED:
        raise Refused(f"{problem}: a field is missing or malformed. Check it with `kubectl config view`.") from None


def _read_files(paths: Sequence[Path]) -> dict[Path, dict[str, Any]]:
    """Parse the kubeconfig files. Missing and empty files are skipped, as long as one file exists."""
    existing = [path for path in paths if path.exists()]
    if not existing:
        message = f"No kubeconfig was found: there is no file {' or '.join(map(str, paths))}; set KUBECONFIG."
        raise Refused(message, reason="NoKubeconfig")
    files = {}
    for path in existing:
        try:
            document = yaml.safe_load(path.read_bytes())
        except OSError as error:
            raise Refused(f"The kubeconfig {path} can't be read: {error.strerror}.") from None
        except (yaml.YAMLError, *_MALFORMED) as error:  # PyYAML raises ValueError for an impossible date.
            mark = getattr(error, "problem_mark", None)
            where = f" in line {mark.line + 1}" if mark is not None else ""
            raise Refused(f"The kubeconfig {path} is not valid YAML: there is an error{where}.") from None
        if document is None:
            continue
        if not _is_kubeconfig(document):
            raise Refused(f"{path} is not a kubeconfig: it needs lists of named clusters, users and contexts.")
        files[path] = document
    return files


def _is_kubeconfig(document: object) -> bool:
    return isinstance(document, dict) and all(isinstance(document.get(name) or [], list) for name in _SECTIONS)


def _unsupported(cluster: Mapping[str, Any], user: Mapping[str, Any]) -> str | None:
    """Return why the entries cannot be honoured, or None."""
    if "server" not in cluster:
        return "its cluster has no server"
    if not cluster.get("proxy-url", "http://").startswith(("http://", "https://")):
        return "proxy-url must be an http:// or https:// address; SOCKS is not supported"
    if "auth-provider" in user:
        return "auth-provider is not supported; use an exec credential plugin, such as kubelogin for OIDC"
    if "as" not in user and user.keys() & {"as-uid", "as-groups", "as-user-extra"}:
        return "as-uid, as-groups and as-user-extra need a user name in `as`"
    if _has(user, "client-certificate") and not _has(user, "client-key"):
        return "client-certificate needs a client-key"
    if ("username" in user) != ("password" in user):
        return "username and password must be set together"
    return None


def _has(fields: Mapping[str, Any], key: str) -> bool:
    return key in fields or f"{key}-data" in fields


def _log_in(cluster: _Entry, user: _Entry, namespace: str) -> KubeContext:
    impersonation = _impersonation_headers(user.fields)
    token_file = user.fields.get("tokenFile")
    uses_plugin = "exec" in user.fields and token_file is None and "token" not in user.fields
    login = _Entry(_run_plugin(cluster, user) | user.fields, user.folder) if uses_plugin else user

    def renew() -> str | None:
        return _authorization(_run_plugin(cluster, user))

    server = cluster.fields["server"].rstrip("/")
    return KubeContext(
        server=server,
        namespace=namespace,
        tls=_tls_context(cluster, login) if server.startswith("https") else None,
        server_name=cluster.fields.get("tls-server-name"),
        proxy=cluster.fields.get("proxy-url"),
        by_certificate=_has(login.fields, "client-certificate"),
        authorization=_authorization(login.fields),
        token_file=user.folder / token_file if token_file else None,
        renew=renew if uses_plugin else None,
        impersonation=impersonation,
    )


def _authorization(user: Mapping[str, Any]) -> str | None:
    if "token" in user:
        return f"Bearer {user['token']}"
    if "username" in user:
        pair = f"{user['username']}:{user['password']}"
        return f"Basic {base64.b64encode(pair.encode()).decode()}"
    return None


def _tls_context(cluster: _Entry, user: _Entry) -> ssl.SSLContext:
    with tempfile.TemporaryDirectory(prefix="matriarch-") as scratch:  # `ssl` reads private keys only from files.
        tls = ssl.create_default_context(cafile=cluster.file("certificate-authority", scratch))
        if certificate := user.file("client-certificate", scratch):
            tls.load_cert_chain(certificate, user.file("client-key", scratch))
    if cluster.fields.get("insecure-skip-tls-verify"):
        tls.check_hostname = False
        tls.verify_mode = ssl.CERT_NONE
    return tls


def _impersonation_headers(user: Mapping[str, Any]) -> tuple[tuple[str, str], ...]:
    """Build the impersonation headers. Raise TypeError for a field of the wrong type."""
    headers = {
        "Impersonate-User": [user["as"]] if "as" in user else [],
        "Impersonate-Uid": [user["as-uid"]] if "as-uid" in user else [],
        "Impersonate-Group": user.get("as-groups", []),
    }
    for key, values in user.get("as-user-extra", {}).items():
        headers[f"Impersonate-Extra-{quote(key, safe='')}"] = values
    for values in headers.values():
        if not isinstance(values, list) or not all(isinstance(value, str) for value in values):
            raise TypeError("impersonation fields must be strings")
    return tuple((name, value) for name, values in headers.items() for value in values)


def _run_plugin(cluster: _Entry, user: _Entry) -> dict[str, str]:
    from matriarch.kube.credential_plugin import run_plugin  # The `kubernetes` package loads over 300 modules.

    return run_plugin(user.fields["exec"], cluster.fields, user.folder)
