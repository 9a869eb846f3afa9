"""Sets Django up in the processes of a worker, and finds the tasks of the project."""

from __future__ import annotations

import importlib.util

import django
from django.apps import apps
from django.conf import settings
from django.utils.module_loading import autodiscover_modules

from ..app import Relais
from ..django_middleware import has_middleware, has_settings
from ..errors import RelaisError


def prepare(app: Relais) -> None:
    """Imports the tasks of the project, if the app has the middleware."""
    if has_middleware(app):
        _import_project()


def app_of_backend(alias: str) -> Relais:
    _require_settings()
    if alias not in getattr(settings, "TASKS", {}):
        raise AttributeError(f"the setting TASKS has no backend {alias!r}")

    _import_project()
    from ._backend import relais_backends

    for backend in relais_backends():
        if backend.alias == alias:
            return backend.app
    raise AttributeError(f"the backend {alias!r} in the setting TASKS is not relais_jobs.django.RelaisBackend")


def _import_project() -> None:
    """Finds the tasks in the module `tasks` of each app, and those that the URLs import."""
    _require_settings()
    if not apps.ready:
        django.setup()

    autodiscover_modules("tasks")
    if getattr(settings, "ROOT_URLCONF", None):
        importlib.import_module(settings.ROOT_URLCONF)

    if getattr(settings, "TASKS", None) and (django.VERSION >= (6, 0) or importlib.util.find_spec("django_tasks")):
        from ._backend import register_for_other_backends

        register_for_other_backends()


def _require_settings() -> None:
    if not has_settings():
        raise RelaisError("Django has no settings; set DJANGO_SETTINGS_MODULE to their module, like mysite.settings")
