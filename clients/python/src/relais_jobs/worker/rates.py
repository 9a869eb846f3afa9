"""Limits how often this worker starts each task. Excess jobs wait in the cluster, where other workers can take them."""

from __future__ import annotations

import math
from collections.abc import Collection


class Rates:
    """All times use the monotonic clock."""

    def __init__(self, starts_per_second: dict[str, float]) -> None:
        self.pauses = {task: 1 / rate for task, rate in starts_per_second.items()}
        self.next_start = dict.fromkeys(self.pauses, 0.0)
        # The tasks of which a request has brought more than could start.
        self.crowded: set[str] = set()

    def allowed(self, tasks: list[str], now: float) -> list[str]:
        return [task for task in tasks if self.next_start.get(task, 0) <= now] if self.pauses else tasks

    def time_until_change(self, now: float) -> float:
        return min((at - now for at in self.next_start.values() if at > now), default=math.inf)

    def needs_single_leases(self, asked: Collection[str]) -> bool:
        """A lease request can only limit the total number of jobs, not the number per task."""
        return not self.crowded.isdisjoint(asked) if self.crowded else False

    def admit(self, task: str, now: float) -> bool:
        if task not in self.pauses:
            return True
        if now < self.next_start[task]:
            self.crowded.add(task)
            return False

        self.next_start[task] = now + self.pauses[task]
        return True

    def note_answer(self, asked: Collection[str], leased: Collection[str]) -> None:
        self.crowded = {task for task in self.crowded if task in leased or task not in asked}
