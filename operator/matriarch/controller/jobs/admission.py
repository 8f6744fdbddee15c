"""Find out whether the API server would admit a Job's Pod.

Kubernetes accepts a Job whose Pod a quota or a policy refuses, and mentions the refusal only in an Event. Creating the
Pod as a dry run returns the same message at once.
"""

from __future__ import annotations

from matriarch.controller.env import Env
from matriarch.kube.client import Object
from matriarch.kube.errors import Conflict, Forbidden, Invalid, WebhookUnavailable

_LASTING = ("failed quota", "violates PodSecurity", " per Container", " per Pod")
"""Parts of the messages with which a ResourceQuota, Pod Security and a LimitRange refuse a Pod for what it is.

Other refusals can pass, like an exhausted quota, or may depend on who creates the Pod.
"""


async def pod_refusal(env: Env, job: Object) -> Forbidden | Invalid | WebhookUnavailable | None:
    """Return the error that creating the Job's Pod would cause now, or None."""
    template = job["spec"]["template"]
    metadata = job["metadata"]
    identity = {"namespace": metadata["namespace"], "name": metadata["name"]}  # a random name would vary the message
    pod = {"kind": "Pod", "metadata": {**template.get("metadata", {}), **identity}, "spec": template["spec"]}
    try:
        await env.kube.create(pod, dry_run=True)
    except Conflict:
        return None  # the name is checked last, so admission has passed
    except (Forbidden, Invalid, WebhookUnavailable) as error:
        return None if error.lacks_dry_run else error
    return None


async def require_admissible_pod(env: Env, job: Object) -> None:
    """Raise Forbidden if the Job could never start. A Job is immutable, so it would ignore a corrected spec."""
    refusal = await pod_refusal(env, job)
    if isinstance(refusal, Forbidden) and any(text in str(refusal) for text in _LASTING):
        advice = "" if "PodSecurity" in refusal.server_message else "; set spec.jobResources in the DatabaseCluster"
        message = f"its Pod is refused ({refusal.server_message}){advice}"
        raise Forbidden(message, status=refusal.status, reason=refusal.reason, server_message=refusal.server_message)
