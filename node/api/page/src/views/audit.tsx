// Who changed what: the newest entries of the audit trail.

import { useSignal } from "@preact/signals";
import type { AuditEntry, AuditPage } from "../api/types";
import { count, plural } from "../format";
import { useResource } from "../live/resource";
import { Ago, Badge, Empty, Loading, ErrorMessage, DataTable } from "../parts/widgets";
import { Pager } from "./workflows/pager";

const SHOWN = 100;
const POLL_MS = 10_000;

export function Audit() {
  const filter = useSignal({ action: "", token: "" });
  const cursors = useSignal<string[]>([]);
  const parameters = Object.entries({ ...filter.value, cursor: cursors.value.at(-1) ?? "" }).filter(
    ([, text]) => text !== "",
  );
  const path = `v1/audit?${new URLSearchParams([...parameters, ["limit", String(SHOWN)], ["consistency", "local"]])}`;
  const field = (name: "action" | "token", label: string) => (
    <label>
      {label}
      <input
        id={`audit-${name}`}
        type="search"
        value={filter.value[name]}
        onInput={(event) => {
          filter.value = { ...filter.value, [name]: event.currentTarget.value.trim() };
          cursors.value = [];
        }}
      />
    </label>
  );
  const { value, error, again } = useResource<AuditPage>(path, ["reset"], POLL_MS);
  if (value.value === null)
    return error.value === null ? <Loading what="changes" /> : <ErrorMessage what={error.value} onAgain={again} />;
  const { entries, next_cursor: more } = value.value;
  return (
    <>
      {error.value && <ErrorMessage what={error.value} onAgain={again} />}
      <div class="bar">
        <span class="buttons">
          {field("action", "Action contains")}
          {field("token", "Person or token")}
        </span>
        <p class="figure" role="status">
          {plural(entries.length, "entry", "entries")}
        </p>
        <Pager cursors={cursors} next={more} />
      </div>
      {entries.length === 0 ? (
        <Empty title="No changes" />
      ) : (
        <DataTable label="Changes">
          <table>
            <thead>
              <tr>
                <th scope="col">Time</th>
                <th scope="col">Person or token</th>
                <th scope="col">Address</th>
                <th scope="col">Action</th>
                <th scope="col">Target</th>
                <th scope="col">Result</th>
                <th scope="col" class="num">
                  Count
                </th>
              </tr>
            </thead>
            <tbody>
              {entries.map((entry) => (
                <Row key={entry.id} entry={entry} />
              ))}
            </tbody>
          </table>
        </DataTable>
      )}
    </>
  );
}

function Row({ entry }: { entry: AuditEntry }) {
  return (
    <tr>
      <td>
        <Ago at={entry.time} />
      </td>
      <td>{entry.token ?? <span class="muted">none</span>}</td>
      <td>{entry.address ?? <span class="muted">unknown</span>}</td>
      <td>{entry.action}</td>
      <td class="target">{entry.target}</td>
      <td>
        <Badge word={entry.result} tone={entry.result === "done" ? "ok" : "bad"} />
      </td>
      <td class="num">{count(entry.count)}</td>
    </tr>
  );
}
