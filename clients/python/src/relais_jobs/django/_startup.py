"""Sets up Django in a worker's processes, and discovers the project's tasks."""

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
    """Imports the project's tasks if the app uses the Django middleware."""
    if has_middleware(app):
        _import_project()


def app_of_backend(alias: str) -> Relais:
    _require_settings()
    if alias not in getattr(settings, "TASKS", {}):
        raise AttributeError(f"the TASKS setting has no backend named {alias!r}")

    _import_project()
    from ._backend import relais_backends

    for backend in relais_backends():
        if backend.alias == alias:
            return backend.app
    raise AttributeError(f"backend {alias!r} in the TASKS setting is not relais_jobs.django.RelaisBackend")


def _import_project() -> None:
    """Discovers tasks in each app's `tasks` module, and in any modules that the URLconf imports."""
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
        raise RelaisError(
            "Django settings are not configured; set DJANGO_SETTINGS_MODULE to your settings module, such as "
            "mysite.settings"
        )
