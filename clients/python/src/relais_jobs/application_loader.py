"""Loads the application given on the command line, whether it uses this library or Celery."""

from __future__ import annotations

from .application import Application
from .errors import RelaisError
from .loading import load_app


def load_application(place: str, *, is_celery: bool) -> Application:
    if not is_celery:
        return Application(place, load_app(place))

    try:
        from .celery.application import CeleryApplication
    except ModuleNotFoundError as error:
        if error.name not in ("celery", "kombu", "amqp"):
            raise
        raise RelaisError("Celery is not installed; run `pip install 'relais-jobs[celery]'`") from None
    return CeleryApplication(place)
