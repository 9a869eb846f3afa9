// Users' data: the rows of a query or of a CSV file as a table, and any other result as JSON.

import { plural } from "../format";
import { items, members, pretty } from "../json";

export const ROWS_MAX = 200;

interface Table {
  label: string;
  columns: string[];
  rows: (string | null)[][];
  /** The number of the first row, if the rows are numbered. */
  firstNumber?: number;
}

export function ValueTable({ label, columns, rows, firstNumber }: Table) {
  const width = Math.max(columns.length, ...rows.map((row) => row.length));
  const places = Array.from({ length: width }, (_, place) => place);
  return (
    <div class="values" role="region" aria-label={label} tabIndex={0}>
      <table>
        <thead>
          <tr>
            {firstNumber !== undefined && (
              <th scope="col" class="row-number">
                #
              </th>
            )}
            {places.map((place) => (
              <th key={place} scope="col">
                {columns[place]?.trim() || <span class="offscreen">column {place + 1}</span>}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.slice(0, ROWS_MAX).map((row, at) => (
            <tr key={at}>
              {firstNumber !== undefined && <td class="row-number">{firstNumber + at}</td>}
              {places.map((place) => (
                <td key={place}>{row[place] === null ? <i class="muted">null</i> : row[place]}</td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

export function Json({ text, label }: { text: string; label: string }) {
  return (
    <pre tabIndex={0} aria-label={label}>
      <code>{pretty(text)}</code>
    </pre>
  );
}

/** A number keeps the digits of its JSON text. */
function cellOf(json: string | undefined): string | null {
  if (json === undefined || json === "null") return null;
  return json.startsWith('"') ? (JSON.parse(json) as string) : json;
}

export function Result({ kind, text }: { kind: string; text: string }) {
  const fields = members(text);
  const all = fields.get("rows");
  if (kind !== "sql" || all === undefined) return <Json text={text} label="Result" />;

  const rows = items(all).map(members);
  const columns = [...(rows[0]?.keys() ?? [])];
  const changed = Number(fields.get("changed") ?? 0);
  return (
    <>
      {rows.length > 0 && (
        <ValueTable
          label="Rows"
          columns={columns}
          rows={rows.map((row) => columns.map((name) => cellOf(row.get(name))))}
        />
      )}
      <small>
        {rows.length > ROWS_MAX && `Showing the first ${ROWS_MAX} of `}
        {plural(rows.length, "row")}
        {changed > 0 && `; ${plural(changed, "row")} changed`}
      </small>
    </>
  );
}
