// The open alerts, the messages that were not delivered, and the silences.

import type { SilencePage, UndeliveredAlert } from "../api/types";
import { moment, plural } from "../format";
import { useAlerts } from "../live/alerts";
import { useResource } from "../live/resource";
import { Ago, Empty, ErrorMessage, Loading, Panel, Prose } from "../parts/widgets";
import { may } from "../rights";
import { hrefOf } from "../router";
import { endSilence, inWords } from "./alerts/actions";
import { AlertTable } from "./alerts/table";

const ALERTS_MAX = 1_000;
const ROWS_PER_GROUP = 5;
const UNDELIVERED_SHOWN = 10;
const POLL_MS = 10_000;

export function Alerts() {
  const listed = useAlerts(ALERTS_MAX);
  const silenced = useResource<SilencePage>("v1/silences?consistency=local", ["reset"], POLL_MS);
  const again = () => [listed, silenced].forEach((list) => list.again());

  const page = listed.value.value;
  const error = listed.error.value ?? silenced.error.value;
  if (page === null) return error === null ? <Loading what="alerts" /> : <ErrorMessage what={error} onAgain={again} />;
  const silences = silenced.value.value?.silences ?? [];

  return (
    <>
      {error !== null && <ErrorMessage what={error} onAgain={again} />}
      {page.alerts.length === 0 ? (
        <Empty title="No open alerts">
          <p>
            A standalone job only opens an alert if a channel is configured for it. See{" "}
            <a href={hrefOf("failures")}>all failed jobs</a>.
          </p>
        </Empty>
      ) : (
        <>
          <AlertTable alerts={page.alerts} rowsMax={ROWS_PER_GROUP} onChange={again} />
          <p class="note">
            {page.total > page.alerts.length &&
              `Showing the newest ${page.alerts.length} of ${plural(page.total, "alert")}. `}
            Alerts close automatically when the job or run succeeds.
          </p>
        </>
      )}
      {page.undelivered.length > 0 && <Undelivered messages={page.undelivered} />}
      {silences.length > 0 && (
        <Panel title="Silences" id="silences">
          <ul class="attention">
            {silences.map(({ target, until, by, note }) => (
              <li key={target}>
                <b>{inWords(target)}</b>
                <span>
                  until {moment(until)}
                  {by && `, by ${by}`}
                  {note && `: ${note}`}
                </span>
                {may("operate") && (
                  <button
                    type="button"
                    aria-label={`End silence for ${inWords(target)}`}
                    onClick={() => endSilence(target, again)}
                  >
                    End silence
                  </button>
                )}
              </li>
            ))}
          </ul>
        </Panel>
      )}
    </>
  );
}

function Undelivered({ messages }: { messages: UndeliveredAlert[] }) {
  return (
    <Panel
      title="Undelivered messages"
      id="undelivered"
      side={<span class="figure">{plural(messages.length, "message")}</span>}
    >
      <ul class="attention">
        {messages.slice(0, UNDELIVERED_SHOWN).map((message, at) => (
          <li key={at}>
            <b>{message.channel}</b>
            <span>
              <Prose text={message.error ?? "sending"} />
            </span>
            <span class="muted">
              <Ago at={message.created_at} />
            </span>
          </li>
        ))}
      </ul>
    </Panel>
  );
}
