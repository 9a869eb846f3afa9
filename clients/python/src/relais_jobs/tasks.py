"""Re-exports the task classes, which are defined next to `Relais` in `app`."""

from .app import CoroutineTask, PlainTask, Task, name_of

__all__ = ["CoroutineTask", "PlainTask", "Task", "name_of"]
