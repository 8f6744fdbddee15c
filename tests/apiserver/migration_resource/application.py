"""The application that a Migration stops."""

RESTORING = {"onFailure": "restore", "applicationSelector": {"matchLabels": {"app": "works"}}}


async def application_replicas(world):
    return (await world.kube.get("Deployment", world.namespace, "works"))["spec"]["replicas"]
