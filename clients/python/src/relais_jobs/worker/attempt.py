"""A leased job, and the updates that haven't been reported to the cluster yet."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterable
from typing import NamedTuple

from ..execution import RELEASE, End, failure
from ..values import Json

# The limits of one report, and of the output that waits. If a task writes faster than it is sent, the oldest is dropped.
REPORT_BYTES_MAX, REPORT_PIECES_MAX, WAITING_BYTES_MAX = 256 << 10, 1000, 8 << 20
PIECE_CHARS_MAX = 2000
# The time between two heartbeats, and the same while there is news, in seconds.
HEARTBEAT_EVERY, NEWS_EVERY = 1.0, 0.25
# The worker kills a task this many seconds before its lease ends, or earlier by this share of a short lease.
LEASE_MARGIN, LEASE_MARGIN_SHARE = 1.0, 0.2
# The cluster can end an attempt one second after its time limit. Its process is dead this many seconds after that limit.
TIMEOUT_MARGIN = 0.8
# The end of an attempt that has timed out. Heartbeats after the limit tell the cluster so, and continue until it agrees.
TIMED_OUT = End("heartbeat", {})
# An attempt that outlasts its timeout reports a failure instead. This many seconds after the limit, the cluster surely
# agrees that it is a timeout.
OUTLASTED_AFTER = 1.0
OUTLASTED = failure("Stopped", "the task was stopped when it reached its time limit")


class Piece(NamedTuple):
    start: int
    stop: int
    stream: str
    text: str


class Attempt:
    """All times use the monotonic clock."""

    def __init__(self, lease: Json, order: Json, leased_at: float, lease_seconds: float) -> None:
        self.id: str = lease["lease_id"]
        self.order = order
        self.leased_at = self.renewed_at = self.reported_at = self.started_at = leased_at
        self.lease_seconds = lease_seconds
        self.outlives_lease = bool(lease.get("keep_running"))
        self.timeout_at = leased_at + (lease["timeout_ms"] / 1000 if lease.get("timeout_ms") else math.inf)
        if lease.get("timeout_ms"):
            self.order["timeout_at"] = self.timeout_at

        self.end: End | None = None
        # The end that it gets when its process is dead. Until then, its threads or programs may run.
        self.held_end: End | None = None
        self.has_begun = False
        self.has_used_programs = False
        self.is_cancelled = False
        self.has_lost_lease = False
        # Whether it has asked the cluster to hold back its retry after a timeout, and whether the cluster has agreed.
        self.wants_to_outlast = False
        self.may_outlast = False

        # Once it was told to stop: the end that it gets unless it succeeds, and why.
        self.stop: End | None = None
        self.stop_reason = "the task's process was stopped"
        self.insist_at = math.inf
        self.kill_at = math.inf

        self.news: dict[str, str] = {}
        self.pieces: deque[Piece] = deque()
        self.written = 0

    def __str__(self) -> str:
        return f"job {self.order['id']} ({self.order['task']})"

    def finish(self, end: End) -> End:
        """Sets and returns the outcome. An at-most-once task is never released once it has started."""
        if self.order["at_most_once"] and self.has_begun and end == RELEASE and not self.is_cancelled:
            message = (
                f"{self.stop_reason}, and the task is set to run at most once; check what it has already done before "
                "you retry it"
            )
            end = failure("Interrupted", message, retryable=self.may_follow_mishap)

        self.write("stderr", end.note)
        self.end = end
        return end

    @property
    def may_follow_mishap(self) -> bool:
        """Whether another attempt may follow an interruption or crash, either to rerun the task or to tell the app."""
        return not self.order["at_most_once"] or bool(self.order.get("reports_mishaps"))

    @property
    def limit_at(self) -> float:
        """When the app's time limit expires. Unlike the job's `timeout`, the limit starts when the task does."""
        return self.started_at + float(self.order.get("time_limit") or math.inf)

    @property
    def lease_ends_at(self) -> float:
        return self.renewed_at + self.lease_seconds - min(LEASE_MARGIN, self.lease_seconds * LEASE_MARGIN_SHARE)

    @property
    def deadline(self) -> float:
        """The task must stop before its lease or timeout expires, because another attempt could start after that."""
        lease_end = math.inf if self.outlives_lease else self.lease_ends_at
        return lease_end if self.may_outlast else min(lease_end, self.timeout_at + TIMEOUT_MARGIN)

    def write(self, stream: str, text: str) -> None:
        for start in range(0, len(text), PIECE_CHARS_MAX):
            part = text[start : start + PIECE_CHARS_MAX]
            self.pieces.append(Piece(self.written, self.written + len(part.encode()), stream, part))
            self.written = self.pieces[-1].stop
        while self.pieces and self.written - self.pieces[0].start > WAITING_BYTES_MAX:
            self.pieces.popleft()

    def is_due(self, now: float) -> bool:
        is_full = bool(self.pieces) and self.written - self.pieces[0].start > REPORT_BYTES_MAX
        pause = min(NEWS_EVERY if self.news or self.pieces else HEARTBEAT_EVERY, self.lease_seconds / 6)
        if self.end is TIMED_OUT:
            return bool(self.pieces) or now >= self.reported_at + NEWS_EVERY
        is_asking = self.wants_to_outlast and not self.may_outlast
        return self.end is not None or is_full or is_asking or now >= self.reported_at + pause

    def reports(self, bytes_max: int, now: float) -> list[Report]:
        """Returns the next reports to send.

        The final report waits until the remaining output fits into it, and never precedes a pending checkpoint.
        """
        output, sent = self._output(min(bytes_max, REPORT_BYTES_MAX))
        if self.end is TIMED_OUT and self.wants_to_outlast and now >= self.timeout_at + OUTLASTED_AFTER:
            self.end = OUTLASTED
        if self.end is None or self.end is TIMED_OUT or sent < self.written:
            request = {"outlast_timeout": True} if self.wants_to_outlast else {}
            return [Report(self, "heartbeat", self.news | output | request, sent, False)]
        end = Report(self, self.end.action, self.end.body | output, sent, True)
        if "checkpoint" in self.news and self.end.action != "complete":
            return [Report(self, "heartbeat", {"checkpoint": self.news["checkpoint"]}, 0, False), end]
        return [end]

    def _output(self, bytes_max: int) -> tuple[Json, int]:
        if self.written == 0:
            return {}, 0
        offset = sent = self.pieces[0].start if self.pieces else self.written
        runs: list[tuple[str, list[str]]] = []
        for piece in self.pieces:
            if (runs and piece.stop - offset > bytes_max) or len(runs) == REPORT_PIECES_MAX:
                break
            if not runs or runs[-1][0] != piece.stream:
                runs.append((piece.stream, []))
            runs[-1][1].append(piece.text)
            sent = piece.stop
        pieces = [{"stream": stream, "text": "".join(texts)} for stream, texts in runs]
        return {"output": {"offset": offset, "pieces": pieces}}, sent

    def accepted(self, report: Report, sent_at: float) -> None:
        self.renewed_at = max(self.renewed_at, sent_at)
        self.may_outlast |= "outlast_timeout" in report.body
        self.news = {field: text for field, text in self.news.items() if report.body.get(field) != text}
        while self.pieces and self.pieces[0].stop <= report.sent:
            self.pieces.popleft()


def earliest_deadline(attempts: Iterable[Attempt]) -> float:
    return min((attempt.deadline for attempt in attempts), default=math.inf)


class Report(NamedTuple):
    attempt: Attempt
    action: str
    body: Json
    # It has the output up to this offset.
    sent: int
    is_last: bool
