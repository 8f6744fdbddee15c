"""Build, check and push the images of a release, and read their digests from the registry.

    python -m dev.release_images postgres registry.example.com/matriarch/postgres:0.8.0-arm64

The command pushes one image and prints its pinned name. The release workflow runs it on each architecture. skopeo does
the pushing, because it reads the archives of both Docker and buildah.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import os
import sys

from dev.containers import images, start_check
from dev.host import DevError, run, say

RECIPES = images.RECIPES | images.ON_DEMAND | {"cli": images.command_recipe()}


def build(recipe: images.Recipe) -> images.Image:
    """Build an image. Raises DevError unless it starts, and its servers and extensions have their minimum versions."""
    image = images.build(recipe)
    say(f"checking that {image.name} starts")
    start_check.check(recipe.name, image.name)
    if outdated := start_check.outdated(image.name):
        problem = f"nothing was pushed, because the image {recipe.name} lacks security fixes:"
        advice = "To take the PostgreSQL project's current packages, run again with PACKAGE_SOURCE=pgdg REFRESH=1."
        if images.package_source() == "pgdg":
            advice = "Run again with REFRESH=1. If that fails too, update your mirror, or the versions in PACKAGES."
        raise DevError("\n  ".join([problem, *outdated]) + f"\n{advice}")
    return image


def platform_of(image: images.Image) -> str:
    """Return the platform that an image was built for, such as linux/amd64."""
    config = json.loads(run("skopeo", "inspect", "--config", f"docker-archive:{image.archive}", timeout=300))
    return f"{config['os']}/{config['architecture']}"


def push(image: images.Image, target: str, *, plain_http: bool = False) -> None:
    """Push an image's archive. MATRIARCH_GZIP_LEVEL=0 saves the time of compressing it."""
    say(f"pushing {target}")
    options = ["--dest-tls-verify=false"] if plain_http else []
    if level := os.environ.get("MATRIARCH_GZIP_LEVEL"):
        options += ["--dest-compress-format=gzip", f"--dest-compress-level={level}"]
    source = f"docker-archive:{image.archive}"
    run("skopeo", "copy", "--quiet", "--retry-times=3", *options, source, f"docker://{target}", timeout=3600)


def pinned(reference: str, *, plain_http: bool = False) -> str:
    """Return NAME:TAG@DIGEST. For a multi-architecture image, the digest is that of the index."""
    options = ["--tls-verify=false"] if plain_http else []
    manifest = run("skopeo", "inspect", "--raw", *options, f"docker://{reference}", timeout=120)
    return f"{reference}@sha256:{hashlib.sha256(manifest.encode()).hexdigest()}"


def exists(reference: str, *, plain_http: bool = False) -> bool:
    """Return whether the registry serves this tag. Raises DevError if the registry is unreachable."""
    try:
        pinned(reference, plain_http=plain_http)
    except DevError as error:
        # Other errors prove nothing: some registries deny access to a repository until the first push creates it.
        if "pinging container registry" in str(error):
            hint = "" if plain_http else ", and add PLAIN_HTTP=1 if it has no TLS"
            raise DevError(f"cannot reach the registry; check REGISTRY{hint}\n{error}") from error
        return False
    return True


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("image", choices=RECIPES)
    parser.add_argument("target", help="the image's name and tag in the registry")
    options = parser.parse_args()
    try:
        push(build(RECIPES[options.image]), options.target)
        print(pinned(options.target))
    except DevError as error:
        sys.exit(f"release: {error}")
