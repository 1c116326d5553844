"""Makes a module's mutants: copies with one small change each.

The operators are mutmut's, with three differences that keep the mutants close to real mistakes:

- There are operators that omit a statement, a guard, or one part of a condition.
- No value is replaced by None, and no positional argument is dropped. Nearly all such mutants raise
  a TypeError, which would inflate the score, and mypy rejects them anyway.
- The wording of messages isn't mutated, and any other string only once.
"""

from __future__ import annotations

import difflib
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import islice
from typing import Any

import libcst as cst
from mutmut.mutation import mutators

from mutation.targets import ROOT, Target

#: A node of libcst. mypy runs without that package.
Node = Any
Operator = Callable[[Node], Iterable[Node]]

#: Assignments whose value contains one of these names only declare something.
_DECLARATIONS = ("__slots__", "__all__", "Literal[", "TypeVar(")


@dataclass(frozen=True, eq=False)
class Mutant:
    target: Target
    line: int
    module: Node
    original: Node
    replacement: Node

    def source(self) -> str:
        return str(self.module.deep_replace(self.original, self.replacement).code)

    def diff(self) -> list[str]:
        """Return the removed and the added lines."""
        lines = difflib.unified_diff(self.module.code.split("\n"), self.source().split("\n"), n=0)
        return [line for line in islice(lines, 2, None) if not line.startswith("@@")]


def mutants_of(target: Target) -> list[Mutant]:
    source = (ROOT / target.path).read_text("utf-8")
    wrapper = cst.MetadataWrapper(cst.parse_module(source), unsafe_skip_copy=True)
    positions = wrapper.resolve(cst.metadata.PositionProvider)
    return [
        Mutant(target, positions[node].start.line, wrapper.module, node, replacement)
        for node in _executed_nodes(wrapper.module, wrapper.module)
        for node_type, operator in _OPERATORS
        if isinstance(node, node_type)
        for replacement in operator(node)
    ]


def _executed_nodes(node: Node, module: Node) -> Iterator[Node]:
    """Yield the node and its descendants, without types, decorators and assertions."""
    if isinstance(node, cst.Annotation | cst.Decorator | cst.Assert):
        return
    if isinstance(node, cst.If) and module.code_for_node(node.test) == "TYPE_CHECKING":
        return
    if isinstance(node, cst.Assign) and any(
        name in module.code_for_node(node) for name in _DECLARATIONS
    ):
        return
    yield node
    for child in node.children:
        yield from _executed_nodes(child, module)


def _omit_statement(node: Node) -> Iterator[Node]:
    """Omit a call, or a change of state. Without a local variable, the code would only crash."""
    if isinstance(node, cst.Expr) and not isinstance(node.value, cst.Call | cst.Await):
        return
    if isinstance(node, cst.Assign) and not isinstance(
        node.targets[0].target, cst.Attribute | cst.Subscript
    ):
        return
    yield cst.Pass()


def _omit_guard(node: Node) -> Iterator[Node]:
    yield node.with_changes(test=cst.Name("False"))


def _omit_operand(node: Node) -> Iterator[Node]:
    for kept in (node.left, node.right):
        yield kept.with_changes(lpar=[*node.lpar, *kept.lpar], rpar=[*kept.rpar, *node.rpar])


def _omit_keyword_argument(node: Node) -> Iterator[Node]:
    for omitted in node.args:
        if omitted.keyword:
            yield node.with_changes(args=[other for other in node.args if other is not omitted])


def _change_string(node: Node) -> Iterator[Node]:
    if " " not in node.value:
        yield from islice(mutators.operator_string(node), 1)


_REPLACED = (mutators.operator_arg_removal, mutators.operator_assignment, mutators.operator_string)
_OPERATORS: list[tuple[Any, Operator]] = [
    *(entry for entry in mutators.mutation_operators if entry[1] not in _REPLACED),
    (cst.Expr | cst.Assign | cst.AugAssign | cst.Del, _omit_statement),
    (cst.If, _omit_guard),
    (cst.BooleanOperation, _omit_operand),
    (cst.Call, _omit_keyword_argument),
    (cst.SimpleString, _change_string),
]
