"""A Django project in one app. These are its settings."""

import django

PACKAGE = "django.tasks" if django.VERSION >= (6, 0) else "django_tasks"

INSTALLED_APPS = ["library"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}
TASKS = {
    "default": {"BACKEND": "relais_jobs.django.RelaisBackend", "OPTIONS": {"timeout": "5m"}},
    "bulk": {"BACKEND": "relais_jobs.django.RelaisBackend", "OPTIONS": {"retries": 7}},
    "dummy": {"BACKEND": f"{PACKAGE}.backends.dummy.DummyBackend"},
}
