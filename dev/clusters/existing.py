"""Provide images to the user's own cluster (CLUSTER=existing).

With IMAGE_REGISTRY, images are built for the nodes' architecture and pushed. Without it nothing is built, and the nodes
must already have the images of the current sources.

    python -m dev.existing     prints the platform to build for
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from pathlib import Path
from unittest import mock

from dev.clients.kubectl import Kubectl, Object, wait
from dev.containers import base, images
from dev.host import DevError, run, say

PLATFORM = "MATRIARCH_PLATFORM"
REPORT_SECONDS = 60.0
"""How long to wait for a loaded image to appear in the nodes' status. A kubelet lists its images every 30 seconds."""


def kubeconfig() -> Path:
    first = os.environ.get("KUBECONFIG", "").split(os.pathsep)[0]
    path = Path(first) if first else Path.home() / ".kube" / "config"
    if not path.is_file():
        raise DevError(f"CLUSTER=existing needs a kubeconfig, and {path} does not exist; set KUBECONFIG")
    return path


def schedulable(nodes: Sequence[Object]) -> list[Object]:
    """Return the nodes that accept a Pod without tolerations."""
    return [
        node
        for node in nodes
        if all(taint["effect"] == "PreferNoSchedule" for taint in node.get("spec", {}).get("taints", ()))
    ]


def _platforms(nodes: Sequence[Object]) -> list[str]:
    return sorted({f"linux/{node['status']['nodeInfo']['architecture']}" for node in schedulable(nodes)})


def platform_of(nodes: Sequence[Object]) -> str:
    """Return the one platform of the schedulable nodes, such as linux/amd64."""
    platforms = _platforms(nodes)
    if len(platforms) != 1:
        raise DevError(
            "cannot choose the images' platform, because the schedulable nodes have "
            f"{' and '.join(platforms) or 'none'}; set it, as in PLATFORM=linux/amd64"
        )
    return platforms[0]


def default_platform(kubectl: Kubectl) -> None:
    """Make `dev.containers.images` build for the nodes, unless the user chose a platform."""
    os.environ[PLATFORM] = os.environ.get(PLATFORM) or platform_of(kubectl.list("node"))


def provide(kubectl: Kubectl, recipe: images.Recipe) -> str:
    """Return the name by which Pods get the recipe's image, after building and pushing it if there is a registry."""
    variable = f"MATRIARCH_{recipe.name.upper().replace('-', '_')}_IMAGE"
    if override := os.environ.get(variable):
        return override
    if os.environ.get("IMAGE_REGISTRY"):
        default_platform(kubectl)
        return push(images.build(recipe))
    names = _possible_names(recipe, kubectl.list("node"))
    say(f"looking for the {recipe.name} image on the nodes")
    advice = (
        "Set IMAGE_REGISTRY to a registry that you are logged in to, so that the image is built and pushed. Or run"
        f" `make images` and load it onto every node, or set {variable} to an image that the nodes can get."
    )
    return wait(
        f"the {recipe.name} image of these sources on every node",
        lambda: on_every_node(names, kubectl.list("node")),
        timeout=REPORT_SECONDS,
        poll=2,
        show=lambda: advice,
    )


def _possible_names(recipe: images.Recipe, nodes: Sequence[Object]) -> list[str]:
    """A tag also depends on the base image and on the requested platform, and the build may have used any of them."""
    bases = [os.environ.get("MATRIARCH_BASE") or images.REGISTRY_BASE, f"{base.NAME}-{base.key()}"]
    names = []
    for platform in (os.environ.get(PLATFORM, ""), *_platforms(nodes)):
        with mock.patch.dict(os.environ, {PLATFORM: platform}):
            names += [f"localhost/matriarch/{recipe.name}:{images.image_tag(recipe, name)}" for name in bases]
    return names


def on_every_node(names: Sequence[str], nodes: Sequence[Object]) -> str | None:
    """Return the first of the image names that every schedulable node reports."""
    images_by_node = [_image_names(node) for node in schedulable(nodes)]
    for name in names:
        if images_by_node and all(name in reported for reported in images_by_node):
            return name
    return None


def _image_names(node: Object) -> set[str]:
    return {name for image in node["status"].get("images", ()) for name in image.get("names") or ()}


def in_registry(name: str) -> str:
    """Return the name that a local image gets in IMAGE_REGISTRY."""
    registry = os.environ.get("IMAGE_REGISTRY")
    if not registry:
        raise DevError(
            f"with CLUSTER=existing the nodes must get {name} from a registry; "
            "set IMAGE_REGISTRY to one that you are logged in to, such as registry.example.com/team"
        )
    return f"{registry.rstrip('/')}/{name.removeprefix('localhost/')}"


def push(image: images.Image) -> str:
    """Push an image to IMAGE_REGISTRY, and return its name there."""
    target = in_registry(image.name)
    say(f"pushing {target}")
    if images.engine() == "docker":
        run("docker", "tag", image.name, target)
        run("docker", "push", target, timeout=1800)
    else:
        run("buildah", "push", image.name, f"docker://{target}", timeout=1800)
    return target


def main() -> None:
    try:
        print(os.environ.get(PLATFORM) or platform_of(Kubectl(kubeconfig()).list("node")))
    except DevError as e:
        sys.exit(f"images: cannot tell the nodes' platform, so set PLATFORM: {e}")
