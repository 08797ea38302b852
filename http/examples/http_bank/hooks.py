"""Hooks for Schemathesis."""

from typing import Any

import schemathesis


def has_whole_float(value: object) -> bool:
    if isinstance(value, dict):
        return any(map(has_whole_float, value.values()))
    return isinstance(value, float) and value.is_integer()


@schemathesis.hook
def filter_case(_context: schemathesis.HookContext, case: "schemathesis.Case[Any]") -> bool:
    """In JSON Schema `1.0` is an integer, but not in serde."""
    return not has_whole_float(case.body)
