"""Build and sign a local apt repository."""

from __future__ import annotations

import hashlib
import shutil
from email.utils import formatdate
from pathlib import Path

from dev.host import PROJECT, run


def add_to_pool(root: Path, tree: Path) -> str:
    """Build a package, and return its paragraph of the index."""
    file = root / "pool/main" / tree.parent.name / f"{tree.name}.deb"
    file.parent.mkdir(parents=True, exist_ok=True)
    run("dpkg-deb", "--build", "-Znone", tree, file)
    control = (tree / "DEBIAN/control").read_text()
    digest = hashlib.sha256(file.read_bytes()).hexdigest()
    return f"{control}Filename: {file.relative_to(root)}\nSize: {file.stat().st_size}\nSHA256: {digest}\n\n"


def write_signed_indexes(root: Path, indexes: dict[str, str]) -> None:
    """Write each suite's index, signed with a new key. Its public part goes to key.asc."""
    if not shutil.which("gpg-agent"):
        run(PROJECT / "dev/setup.sh", "gnupg")
    home = root / "gpg"
    architecture = run("dpkg", "--print-architecture").strip()
    home.mkdir(mode=0o700)
    gpg = ("gpg", "--homedir", home, "--batch", "--passphrase", "")
    try:
        run(*gpg, "--quick-generate-key", "Test repository", "ed25519", "sign")
        run(*gpg, "--armor", "--output", root / "key.asc", "--export")
        for suite, text in indexes.items():
            folder = root / "dists" / suite
            name = f"main/binary-{architecture}/Packages"
            index = text.encode()
            (folder / name).parent.mkdir(parents=True)
            (folder / name).write_bytes(index)
            release = (
                f"Suite: {suite}\nCodename: {suite}\nDate: {formatdate(usegmt=True)}\nComponents: main\n"
                f"Architectures: {architecture}\nSHA256:\n {hashlib.sha256(index).hexdigest()} {len(index)} {name}\n"
            )
            run(*gpg, "--output", folder / "InRelease", "--clearsign", stdin=release)
    finally:
        run("gpgconf", "--homedir", home, "--kill", "gpg-agent")
