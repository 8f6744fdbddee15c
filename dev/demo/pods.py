"""Start the demo's own Pods, which meet the `restricted` Pod Security Standard."""

from __future__ import annotations

from collections.abc import Sequence

from dev.clients.kubectl import Kubectl, Object, has_condition, wait


def start(
    kubectl: Kubectl, namespace: str, name: str, container: Object, volumes: Sequence[Object] = (), *, restart: bool
) -> None:
    """Create a Pod with one container and an empty, writable /data, and wait until it is ready."""
    container = {
        **container,
        "name": name,
        "volumeMounts": [{"name": "data", "mountPath": "/data"}, *container.get("volumeMounts", ())],
        "resources": {"requests": {"cpu": "50m", "memory": "64Mi"}},
        "securityContext": {
            "allowPrivilegeEscalation": False,
            "capabilities": {"drop": ["ALL"]},
            "readOnlyRootFilesystem": True,
        },
    }
    spec = {
        "containers": [container],
        "volumes": [{"name": "data", "emptyDir": {}}, *volumes],
        "restartPolicy": "Always" if restart else "Never",
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
        "terminationGracePeriodSeconds": 5,
        "securityContext": {
            "runAsNonRoot": True,
            "runAsUser": 999,
            "runAsGroup": 999,
            "seccompProfile": {"type": "RuntimeDefault"},
        },
    }
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}}, "spec": spec}
    # The API server refuses Pods in a new namespace until this account exists.
    wait("the default ServiceAccount", lambda: kubectl.get("serviceaccount", "default", namespace), timeout=60)
    kubectl.apply(pod, namespace=namespace)
    wait(
        f"the Pod {name} with the image {container['image']} ready",
        lambda: has_condition(kubectl.get("pod", name, namespace), "Ready"),
        timeout=180,
        show=lambda: kubectl.run("events", "--for", f"pod/{name}", "-n", namespace),
    )
