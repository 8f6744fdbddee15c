"""Describe the actions of a cluster plan for the operator's log. Pure."""

from __future__ import annotations

from matriarch.decide.cluster import actions
from matriarch.decide.cluster.facts import Ref


def describe_action(action: actions.Action) -> str | None:
    """Return a sentence, or None if the action is routine or records an Event, which is logged too."""
    match action:
        case actions.Label(Ref(kind, name)):
            return f"Restoring the labels of {kind} {name}."
        case actions.AdoptPod(instance):
            return f"Setting the owner of Pod {instance}."
        case actions.Remove(Ref(kind, name)):
            return f"Deleting {kind} {name}, which is no longer needed."
        case actions.IssueCertificates(plan):
            secrets = ", ".join((*plan.issue, *plan.refresh))
            return f"Writing the certificates in {secrets}." if secrets else "Updating the CA."
        case actions.MakePassword(secret, None):
            return f"Writing the credentials in Secret {secret}."
        case actions.CreateLease(bootstrap):
            return f"Creating the Lease, with {bootstrap} as the first instance."
        case actions.MoveBootstrap(instance):
            return f"Choosing {instance} as the first instance instead."
        case actions.ForgetErasure():
            return "Keeping the volumes of the deleted cluster, because it was created again."
        case actions.FinishErasure():
            return "Deleting the Lease of the earlier cluster, whose data was deleted."
        case actions.SetLeaving(instances):
            return f"Removing {', '.join(instances)} from the cluster." if instances else "No instance is leaving."
        case actions.CreateClaim(instance):
            return f"Creating the volume of {instance}."
        case actions.GrowClaim(instance):
            return f"Expanding the volume of {instance}."
        case actions.DiscardClaim(instance):
            return f"Deleting the empty volume of {instance}, to create it again."
        case actions.CreatePod(instance):
            return f"Creating Pod {instance}."
    return None
