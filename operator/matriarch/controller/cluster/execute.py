"""Execute a cluster plan as a sequence of small, idempotent steps, stopping at the first failure.

Completed steps are not rolled back. The next reconcile observes their effects and plans the rest. The actions
themselves are in `actions.py`.
"""

from __future__ import annotations

import asyncio
from itertools import groupby

from matriarch.controller.cluster.actions import execute_action
from matriarch.controller.cluster.view import ClusterView
from matriarch.controller.env import Env
from matriarch.decide.cluster.actions import (
    Action,
    Apply,
    CreateClaim,
    CreatePod,
    DeletePod,
    GrowClaim,
    IssueCertificates,
    KeepPasswords,
    Label,
    MakePassword,
    Plan,
    Remove,
)
from matriarch.decide.cluster.facts import Ref, SavedState
from matriarch.kube.errors import ApiError, Forbidden, Invalid, WebhookUnavailable
from matriarch.resources import names


class ExpansionRejected(ApiError):  # noqa: N818 - named after the outcome
    """The API server rejected the expansion of the volume of `instance`."""

    def __init__(self, instance: str, error: ApiError) -> None:
        super().__init__(str(error), status=error.status, reason=error.reason, server_message=error.server_message)
        self.instance = instance


async def execute(plan: Plan, view: ClusterView, env: Env) -> tuple[SavedState, ApiError | None]:
    """Execute all actions, and return the state to save and any non-blocking error.

    The state is the plan's, corrected by the agents' responses. An error is non-blocking if it rejects an object that
    later actions can do without, a volume expansion or a Pod replacement. Any other error is raised, and the completed
    actions stay in effect.
    """
    memory = plan.memory
    refused = None
    for independent, group in groupby(plan.actions, key=lambda a: _is_independent(a, view)):
        if independent:
            refused = await _execute_concurrently(list(group), view, env, refused)
            continue
        for action in group:
            try:
                memory = await execute_action(action, view, env, memory)
            except (Forbidden, Invalid, WebhookUnavailable) as e:
                if not (isinstance(action, DeletePod) and action.replaced):
                    raise
                refused = e
    return memory, refused


async def _execute_concurrently(
    actions: list[Action], view: ClusterView, env: Env, refused: ApiError | None
) -> ApiError | None:
    """Execute independent actions concurrently, in stages.

    A RoleBinding needs its Role, and a Pod needs all earlier stages. Within a stage, an unresponsive webhook costs one
    timeout instead of one per object, which leaves the reconcile time to recreate lost Pods.

    Return a rejection by a policy or a quota if the other actions can do without the object, or else the earlier error
    in `refused`. For example, a lost Pod is recreated even if a change to the pooler is rejected.
    """

    def rank(action: Action) -> int:
        match action:
            case Label() | KeepPasswords():  # first, because certificates replace the version that was read
                return 0
            case Apply(Ref("RoleBinding", _)):
                return 2
            case CreateClaim():
                return 3
            case CreatePod():
                return 4
            case GrowClaim():
                return 5
        return 1

    for _, group in groupby(sorted(actions, key=rank), key=rank):
        together = [a for a in group if not _lacks_volume(a, view)]
        results = await asyncio.gather(
            *(execute_action(a, view, env, SavedState()) for a in together), return_exceptions=True
        )
        for action, result in zip(together, results, strict=True):
            if isinstance(result, Forbidden | Invalid | WebhookUnavailable) and not _is_needed(action, view):
                if isinstance(action, GrowClaim) and not isinstance(result, WebhookUnavailable):
                    refused = refused or ExpansionRejected(action.instance, result)  # any other error takes precedence
                else:
                    refused = result
            elif isinstance(result, BaseException):
                raise result
    return refused


def _is_independent(action: Action, view: ClusterView) -> bool:
    """Return whether the action can run concurrently with others."""
    return isinstance(action, Apply | CreateClaim | CreatePod | GrowClaim) or _is_non_blocking(action, view)


def _is_non_blocking(action: Action, view: ClusterView) -> bool:
    """Return whether at most some Pods or clients depend on the action, so that the rest can continue without it.

    This is never true for a new cluster, where nothing is running yet.
    """
    match action:
        case Label() | Remove():
            return view.lease is not None
        case IssueCertificates() | KeepPasswords() | MakePassword():
            return view.lease is not None and view.authority is not None
    return False


def _lacks_volume(action: Action, view: ClusterView) -> bool:
    """Return whether the action creates a Pod whose claim was just rejected."""
    return isinstance(action, CreatePod) and Ref("PersistentVolumeClaim", action.instance) not in view.existing


_OF_PODS = ("ServiceAccount", "Role", "RoleBinding", "ConfigMap", "Secret")


def _is_needed(action: Action, view: ClusterView) -> bool:
    """Return whether the later actions would be pointless if this one failed."""
    match action:
        case Apply(ref):
            if ref.kind not in _OF_PODS or ref.name.startswith(names.pooler(view.blueprint.name)):
                return False
            before = view.existing.get(ref)
            # A roleRef is immutable, and a binding to the wrong Role gives the agents no permissions.
            return before is None or before.get("roleRef") != view.wanted[ref].get("roleRef")
    return False
