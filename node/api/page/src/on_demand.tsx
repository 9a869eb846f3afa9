// Views whose script is loaded when they are first opened. After an upgrade, the node no longer has the scripts for a tab that
// has stayed open. That tab then reloads itself, at the address of the view.

import { signal } from "@preact/signals";
import type { FunctionComponent } from "preact";
import { useEffect } from "preact/hooks";
import { url } from "./api/client";
import { ErrorMessage, Loading } from "./parts/widgets";

/** The build adds the hash to this name. */
const MAIN_SCRIPT = "./page.js";
const RELOADED_KEY = "relais.reloaded";
/** Nodes of two versions may answer in turn, which must not make a loop of reloads. */
const RELOAD_PAUSE_MS = 10_000;
const ANSWER_LIMIT_MS = 5_000;

/** During an upgrade, this script can arrive under the name of another version. A view would then start the page a second time. */
function hasOwnName(): boolean {
  const own = import.meta.url;
  return !own.endsWith(".js") || new URL(MAIN_SCRIPT, own).href === own;
}

/** Returns whether the page reloads. Without a node that answers, it would lose its links to the other nodes. */
async function reload(): Promise<boolean> {
  if (Date.now() - Number(sessionStorage.getItem(RELOADED_KEY)) < RELOAD_PAUSE_MS) return false;
  const answer = await fetch(url("livez"), { signal: AbortSignal.timeout(ANSWER_LIMIT_MS) }).catch(() => null);
  if (answer?.ok !== true) return false;

  sessionStorage.setItem(RELOADED_KEY, String(Date.now()));
  location.reload();
  return true;
}

function onDemand<Script, Props extends object>(
  load: () => Promise<Script>,
  pick: (script: Script) => FunctionComponent<Props>,
) {
  const loaded = signal<FunctionComponent<Props> | null>(null);
  const hasFailed = signal(false);
  const begin = async () => {
    const script = hasOwnName() ? await load().catch(() => null) : null;
    if (script === null) hasFailed.value = !(await reload());
    else loaded.value = pick(script);
  };

  return (props: Props) => {
    useEffect(() => void begin(), []);
    const View = loaded.value;
    if (View !== null) return <View {...props} />;
    if (!hasFailed.value) return <Loading what="the view" />;
    return (
      <ErrorMessage
        what="This view can't be loaded. The node does not answer, or is being upgraded."
        onAgain={() => location.reload()}
      />
    );
  };
}

const workflows = () => import("./on_demand/workflows");
const search = () => import("./on_demand/search");

export const CursorsView = onDemand(workflows, (script) => script.CursorsView);
export const RunView = onDemand(workflows, (script) => script.RunView);
export const RunsView = onDemand(workflows, (script) => script.RunsView);
export const WorkflowView = onDemand(workflows, (script) => script.WorkflowView);
export const Failures = onDemand(search, (script) => script.Failures);
export const OutputSearch = onDemand(search, (script) => script.OutputSearch);
