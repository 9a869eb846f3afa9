"""Settings for running the example locally. PGHOST, PGPORT, PGUSER and PGPASSWORD configure the database."""

import os

import sentry_sdk

if "SENTRY_DSN" in os.environ:
    sentry_sdk.init(traces_sample_rate=1.0)

SECRET_KEY = "only-for-this-example"
ALLOWED_HOSTS = os.environ.get("ALLOWED_HOSTS", "127.0.0.1,localhost").split(",")
ROOT_URLCONF = "bookshop.urls"
INSTALLED_APPS = ["orders"]
MIDDLEWARE = ["bookshop.monitoring.trace_requests"]

DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": os.environ.get("PGDATABASE", "bookshop"),
        "CONN_MAX_AGE": 600,
    }
}

TASKS = {
    "default": {
        "BACKEND": "relais_jobs.django.RelaisBackend",
        # With `app`, one worker runs both kinds of tasks, through the same middleware.
        "OPTIONS": {"app": "bookshop.jobs.app", "timeout": "10m"},
    }
}
