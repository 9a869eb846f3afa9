"""Imports the app given on the command line."""

from __future__ import annotations

import importlib
import os
import sys
from types import ModuleType

from .app import Relais
from .errors import RelaisError


def import_module(module_name: str) -> ModuleType:
    """Imports a module, also searching the current directory."""
    if os.getcwd() not in sys.path:
        sys.path.insert(0, os.getcwd())
    if not all(part.isidentifier() for part in module_name.split(".")) or module_name.endswith(".py"):
        raise RelaisError(f"{module_name!r} is not a module name; for shop/tasks.py, use shop.tasks:app")
    try:
        return importlib.import_module(module_name)
    except ModuleNotFoundError as error:
        if not f"{module_name}.".startswith(f"{error.name}."):
            raise
        raise RelaisError(f"module {module_name} not found; run the command from your project's directory") from None


def load_app(place: str) -> Relais:
    """Imports MODULE:APP."""
    module_name, _, name = place.partition(":")
    module = import_module(module_name)
    try:
        app = getattr(module, name or "app")
    except AttributeError as error:
        if error.name not in (None, name or "app"):
            raise
        raise RelaisError(f"{error}; specify the app as MODULE:APP") from None
    if any(kind.__module__ == "celery.app.base" for kind in type(app).__mro__):
        raise RelaisError(f"{place} is a Celery application; add --celery")
    if not isinstance(app, Relais):
        raise RelaisError(f"{place} has type {type(app).__name__}, but must be a `Relais` instance")

    if "relais_jobs.django" in sys.modules:
        from .django import prepare

        prepare(app)
    return app
