"""Lets a framework read the annotations of a function that this package has wrapped."""

import inspect
from collections.abc import Callable
from typing import Any


def resolved_signature(function: Callable[..., Any]) -> inspect.Signature:
    """Evaluates annotations that are strings. A framework would look their names up in the wrapper's module, and not find them."""
    names = getattr(inspect.unwrap(function), "__globals__", {})

    def resolve(annotation: object) -> object:
        if not isinstance(annotation, str):
            return annotation
        try:
            return eval(annotation, names)
        except NameError:
            # It is imported only for type checkers, or defined later.
            return annotation

    signature = inspect.signature(function)
    parameters = [it.replace(annotation=resolve(it.annotation)) for it in signature.parameters.values()]
    return signature.replace(parameters=parameters, return_annotation=resolve(signature.return_annotation))
