"""Imports Django's tasks framework, from either Django 6 or the backport."""

from __future__ import annotations

import importlib
from typing import Any

import django
from django.conf import settings
from django.utils.module_loading import import_string

_IS_BACKPORT = django.VERSION < (6, 0) or "django_tasks" in settings.INSTALLED_APPS
_PACKAGE = "django_tasks" if _IS_BACKPORT else "django.tasks"

base = importlib.import_module(f"{_PACKAGE}.base")
exceptions = importlib.import_module(f"{_PACKAGE}.exceptions")
signals = importlib.import_module(f"{_PACKAGE}.signals")
backends = import_string(f"{_PACKAGE}.task_backends")
BaseBackend: Any = import_string(f"{_PACKAGE}.backends.base.BaseTaskBackend")
Status = base.TaskResultStatus

_normalize = import_string("django_tasks.utils.normalize_json" if _IS_BACKPORT else "django.utils.json.normalize_json")


def normalized(value: Any) -> Any:
    """Converts the non-JSON types that Django allows, such as bytes.

    Leaves other types to this library's conversion.
    """
    try:
        return _normalize(value)
    except TypeError:
        return value
