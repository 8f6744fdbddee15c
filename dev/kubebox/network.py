"""The network of a local cluster: a bridge, a veth pair for each node, the gateway, and injected network faults.

All nodes attach to one bridge on the host. Pod traffic is routed, not tunnelled: each node has routes to the others.

The gateway is a network namespace that runs only a kube-proxy. The host routes the Service range to it, so Services
stay reachable from the host when any node fails. It needs its own namespace because several clusters share the host,
and two kube-proxies in one namespace would delete each other's rules.

Partitions use nftables on the bridge, which drops frames silently, as a failed switch does. Taking the link down
instead would notify the node's kernel.
"""

from __future__ import annotations

import json
from enum import StrEnum
from pathlib import Path

from dev.host import DevError, run, succeeds
from dev.kubebox.names import Cluster, Node

_BRIDGE_NETFILTER = Path("/proc/sys/net/bridge/bridge-nf-call-iptables")


class Direction(StrEnum):
    """The direction of the dropped traffic, from the node's point of view."""

    BOTH = "both"
    IN = "in"  # drop only incoming traffic
    OUT = "out"  # drop only outgoing traffic


def make(cluster: Cluster) -> None:
    """Create the bridge, gateway, routes and NAT rules. `plug` attaches each node later."""
    _refuse_taken_ranges(cluster)
    _load_bridge_netfilter()
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    run("ip", "link", "add", cluster.bridge, "type", "bridge", "forward_delay", "0")
    run("ip", "address", "add", f"{cluster.machine}/24", "dev", cluster.bridge)
    run("ip", "link", "set", cluster.bridge, "up")
    _attach_namespace(cluster, cluster.gateway_netns, cluster.gateway_link, cluster.gateway)
    run("ip", "route", "replace", cluster.services, "via", cluster.gateway)
    for node in cluster.nodes:
        run("ip", "route", "replace", node.pods, "via", node.address)
        run("ip", "-n", cluster.gateway_netns, "route", "replace", node.pods, "via", node.address)
    _install_rules(cluster)


def _load_bridge_netfilter() -> None:
    """Without br_netfilter, a Pod gets no reply from a Service whose endpoint is on the same node.

    The kernel loads the other modules that a cluster needs on first use, but not this one.
    """
    if not _BRIDGE_NETFILTER.exists() and not succeeds("modprobe", "br_netfilter", timeout=60):
        raise DevError("Services need the kernel module br_netfilter; run `modprobe br_netfilter` on the host")


def _refuse_taken_ranges(cluster: Cluster) -> None:
    for subnet in (f"{cluster.host(0)}/24", cluster.all_pods, cluster.services):
        for route in json.loads(run("ip", "-json", "route", "show", "root", subnet)):
            if route["dst"] != "default" and not str(route.get("dev", "")).startswith("mtr"):
                raise DevError(
                    f"the addresses {subnet} are already routed to {route.get('dev')} on this machine; "
                    "set MATRIARCH_NETWORK to two numbers whose ranges are free, such as 10.120"
                )


def plug(node: Node) -> None:
    """Create a node's network namespace and attach it to the bridge."""
    cluster = node.cluster
    _attach_namespace(cluster, node.netns, node.link, node.address)
    for other in cluster.nodes:
        if other != node:
            run("ip", "-n", node.netns, "route", "replace", other.pods, "via", other.address)


def _attach_namespace(cluster: Cluster, netns: str, link: str, address: str) -> None:
    run("ip", "netns", "add", netns)
    run("ip", "link", "add", link, "type", "veth", "peer", "name", "eth0", "netns", netns)
    run("ip", "link", "set", link, "master", cluster.bridge, "up")
    inside = ("ip", "-n", netns)
    run(*inside, "link", "set", "lo", "up")
    run(*inside, "address", "add", f"{address}/24", "dev", "eth0")
    run(*inside, "link", "set", "eth0", "up")
    run(*inside, "route", "add", "default", "via", cluster.machine)
    settings = {
        "net.ipv4.ip_forward": 1,
        "net.ipv4.conf.all.route_localnet": 1,
        "net.ipv4.conf.all.rp_filter": 0,
        "net.ipv4.conf.eth0.rp_filter": 0,
        # The gateway forwards packets over the link they arrived on. ICMP redirects would make the host bypass it.
        "net.ipv4.conf.all.send_redirects": 0,
        "net.ipv4.conf.eth0.send_redirects": 0,
        "net.bridge.bridge-nf-call-iptables": 1,
    }
    assignments = [f"{key}={value}" for key, value in settings.items()]
    succeeds("nsenter", f"--net=/run/netns/{netns}", "sysctl", "-qew", *assignments)


def unplug(node: Node) -> None:
    """Delete a node's link and namespace. Its processes must have exited."""
    succeeds("ip", "link", "delete", node.link)
    succeeds("ip", "netns", "delete", node.netns)


def _install_rules(cluster: Cluster) -> None:
    """Create the cluster's two nftables tables: one for outbound NAT, and one on the bridge for partitions."""
    run(
        "nft",
        "-f",
        "-",
        stdin=f"""
        table ip {cluster.table} {{
          chain out {{
            type nat hook postrouting priority srcnat;
            ip saddr {{ {cluster.host(0)}/24, {cluster.all_pods} }} oifname != "{cluster.bridge}" masquerade
          }}
        }}
        table bridge {cluster.table} {{
          set from_cut {{ type ifname; }}
          set to_cut {{ type ifname; }}
          chain sent {{ type filter hook prerouting priority -300; iifname @from_cut drop; }}
          chain received {{ type filter hook postrouting priority 300; oifname @to_cut drop; }}
        }}
        """,
    )
    # Accept the cluster's packets if the firewall blocks forwarding, as Docker's does. A comment identifies the rules.
    if "-P FORWARD DROP" in run("iptables", "-S", "FORWARD"):
        for side in ("-i", "-o"):
            run(
                "iptables",
                "-I",
                "FORWARD",
                side,
                cluster.bridge,
                "-m",
                "comment",
                "--comment",
                cluster.table,
                "-j",
                "ACCEPT",
            )


def cut(node: Node, direction: Direction = Direction.BOTH) -> None:
    """Silently drop a node's incoming traffic, outgoing traffic, or both. This replaces any earlier cut of the node."""
    drop_by_set = {
        "from_cut": direction in {Direction.BOTH, Direction.OUT},
        "to_cut": direction in {Direction.BOTH, Direction.IN},
    }
    lines = []
    for name, drop in drop_by_set.items():
        # Add first, because deleting a missing element fails. The single transaction hides the intermediate state.
        lines.append(f"add element bridge {node.cluster.table} {name} {{ {node.link} }}")
        if not drop:
            lines.append(f"delete element bridge {node.cluster.table} {name} {{ {node.link} }}")
    run("nft", "-f", "-", stdin="\n".join(lines) + "\n")


REFUSAL = "matriarch_refusal"


def refuse(node: Node) -> None:
    """Reject all traffic to or from the node's Pods with a TCP reset or an ICMP error, as a firewall might.

    The node itself still reaches the API server and stays Ready. Only its Pods are isolated.
    """
    tcp = "meta l4proto tcp reject with tcp reset"
    rest = "reject"
    sides = "".join(f'{side} "eth0" {tcp}\n{side} "eth0" {rest}\n' for side in ("iifname", "oifname"))
    rules = f"table inet {REFUSAL} {{\nchain passing {{\ntype filter hook forward priority -10;\n{sides}}}\n}}\n"
    run("nsenter", f"--net={node.netns_path}", "nft", "-f", "-", stdin=f"{_delete_refusal_script()}\n{rules}")


def _delete_refusal_script() -> str:
    # Add first, because deleting a missing table fails.
    return f"add table inet {REFUSAL}\ndelete table inet {REFUSAL}"


def heal(node: Node) -> None:
    """Undo `cut` and `refuse` for a node."""
    if node.netns_path.exists():
        run("nsenter", f"--net={node.netns_path}", "nft", "-f", "-", stdin=f"{_delete_refusal_script()}\n")
    table = node.cluster.table
    lines = []
    for name in ("from_cut", "to_cut"):
        lines += [f"{verb} element bridge {table} {name} {{ {node.link} }}" for verb in ("add", "delete")]
    run("nft", "-f", "-", stdin="\n".join(lines) + "\n")


def remove(cluster: Cluster) -> None:
    """Remove everything that `make` and `plug` created, ignoring what is already missing."""
    for node in cluster.nodes:
        unplug(node)
    succeeds("ip", "link", "delete", cluster.gateway_link)
    succeeds("ip", "netns", "delete", cluster.gateway_netns)
    succeeds("ip", "link", "delete", cluster.bridge)
    for family in ("ip", "bridge"):
        succeeds("nft", "delete", "table", family, cluster.table)
    for side in ("-i", "-o"):
        rule = (side, cluster.bridge, "-m", "comment", "--comment", cluster.table, "-j", "ACCEPT")
        while succeeds("iptables", "-D", "FORWARD", *rule):
            pass
