"""Find dependency cycles among transactions with Tarjan's strongly connected components algorithm."""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable, Iterable, Mapping, Set
from typing import TypeVar

N = TypeVar("N", bound=Hashable)
Graph = Mapping[N, Set[N]]


def components(graph: Graph[N]) -> list[list[N]]:
    """The strongly connected components of more than one node, and nodes with an edge to themselves."""
    index: dict[N, int] = {}
    low: dict[N, int] = {}
    stack: list[N] = []
    on_stack: set[N] = set()
    result: list[list[N]] = []
    for root in graph:
        if root in index:
            continue
        # Iterative, because a history would overflow Python's stack. Each entry is a node and its unvisited edges.
        work = [(root, iter(graph[root]))]
        index[root] = low[root] = len(index)
        stack.append(root)
        on_stack.add(root)
        while work:
            node, edges = work[-1]
            for target in edges:
                if target not in index:
                    index[target] = low[target] = len(index)
                    stack.append(target)
                    on_stack.add(target)
                    work.append((target, iter(graph.get(target, frozenset()))))
                    break
                if target in on_stack:
                    low[node] = min(low[node], index[target])
            else:
                work.pop()
                if work:
                    low[work[-1][0]] = min(low[work[-1][0]], low[node])
                if low[node] == index[node]:
                    group = []
                    while True:
                        member = stack.pop()
                        on_stack.discard(member)
                        group.append(member)
                        if member == node:
                            break
                    if len(group) > 1 or node in graph.get(node, frozenset()):
                        result.append(group)
    return result


def path(graph: Graph[N], start: N, end: N) -> list[N] | None:
    """A shortest path of at least one edge, both ends included; None when there is none."""
    predecessor: dict[N, N] = {}
    todo = deque([start])
    while todo:
        node = todo.popleft()
        for target in graph.get(node, frozenset()):
            if target == end:
                reversed_path = [end, node]
                while reversed_path[-1] != start:
                    reversed_path.append(predecessor[reversed_path[-1]])
                return reversed_path[::-1]
            if target not in predecessor and target != start:
                predecessor[target] = node
                todo.append(target)
    return None


def union(*graphs: Graph[N]) -> dict[N, set[N]]:
    """All edges of all graphs."""
    merged: dict[N, set[N]] = {}
    for graph in graphs:
        for node, targets in graph.items():
            merged.setdefault(node, set()).update(targets)
    return merged


def within(graph: Graph[N], nodes: Iterable[N]) -> dict[N, set[N]]:
    """The part of a graph that lies among `nodes`."""
    members = set(nodes)
    return {n: set(graph.get(n, frozenset())) & members for n in members}
