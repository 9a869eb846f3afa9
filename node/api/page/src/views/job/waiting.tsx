// What a person can change in a job that waits: its start and its priority.

import { requestJson } from "../../api/client";
import type { Job } from "../../api/types";
import { confirmed, done } from "../../parts/dialogs";

export function startNow(id: string): void {
  void done(async () => {
    const job = await requestJson<Job>(`v1/jobs/${id}:start`, { method: "POST" });
    return job.state === "queued" ? "Queued the job." : "Started the job.";
  });
}

function changePriority(job: Job): void {
  let text = String(job.priority);
  confirmed({
    title: "Change the priority?",
    body: (
      <label>
        Priority (0–100; higher starts first)
        <input
          type="number"
          min={0}
          max={100}
          defaultValue={text}
          onInput={(event) => (text = event.currentTarget.value)}
        />
      </label>
    ),
    verb: "Change priority",
    act: async () => {
      if (text === "") throw new Error("Enter a number from 0 to 100.");
      await requestJson(`v1/jobs/${job.id}`, { method: "PATCH", body: { priority: Number(text) } });
      return `Changed the priority to ${text}.`;
    },
  });
}

export function WaitingActions({ job }: { job: Job }) {
  if (job.service) return null;
  const waitsForTime = job.state === "scheduled" || job.state === "retrying";
  return (
    <>
      {waitsForTime && (
        <button type="button" onClick={() => startNow(job.id)}>
          Start now
        </button>
      )}
      <button type="button" onClick={() => changePriority(job)}>
        Priority…
      </button>
    </>
  );
}
