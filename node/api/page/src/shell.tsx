// The frame around every view: navigation, the status of the cluster, whether the data is live, and the dialogs that
// any view may open.

import { useEffect, useRef } from "preact/hooks";
import { useSignal } from "@preact/signals";
import { Keyboard, Moon, Sun, SunMoon } from "lucide-preact";
import { carryToken } from "./api/client";
import { redirectingTo, places } from "./live/redirect";
import { cluster } from "./live/data";
import { lastResponseAt, servingNode, link, describeConnection, silentSince } from "./live/connection";
import { shortId } from "./format";
import { VIEW_KEYS, helpShown } from "./keys";
import { Menu } from "./menu";
import { Search } from "./search/box";
import { IconButton } from "./parts/icon_button";
import { Confirmation, Dialog, NoticeBar } from "./parts/dialogs";
import { AccountButton, AccountDialog } from "./parts/account";
import { mayOpen } from "./rights";
import { hrefOf, where, type Where } from "./router";
import { keysOn, nextTheme, switchKeys, theme } from "./theme";
import { Alerts } from "./views/alerts";
import { Audit } from "./views/audit";
import { ClusterView, StatusBadge } from "./views/cluster";
import { Failovers } from "./views/failovers";
import { Failures } from "./views/failures";
import { Home } from "./views/home";
import { JobView } from "./views/job";
import { Jobs } from "./views/jobs";
import { NodeView } from "./views/node";
import { Nodes } from "./views/nodes";
import { OutputSearch } from "./views/output";
import { Queues } from "./views/queues";
import { Schedules } from "./views/schedules";
import { ServiceView } from "./views/service";
import { Services } from "./views/services";
import { Settings } from "./views/settings";
import { Submit } from "./views/submit";
import { Workflows } from "./views/workflows";
import { CursorsView } from "./views/workflows/cursors";
import { RunView } from "./views/workflows/run";
import { RunsView } from "./views/workflows/runs";
import { WorkflowView } from "./views/workflows/workflow";

const TITLES: Record<Where["view"], string> = {
  home: "Home",
  workflows: "Workflows",
  workflow: "Workflow",
  runs: "Runs",
  run: "Run",
  jobs: "Jobs",
  job: "Job",
  schedules: "Schedules",
  services: "Services",
  service: "Service",
  alerts: "Alerts",
  cluster: "Cluster",
  nodes: "Nodes",
  node: "Node",
  queues: "Queues",
  failovers: "Failovers",
  audit: "Audit",
  settings: "Settings",
  submit: "Submit a job",
  cursors: "Cursors",
  failures: "Failures",
  output: "Search output",
  unknown: "Not found",
};

const THEME_ICONS = { system: SunMoon, light: Sun, dark: Moon };

export function Shell() {
  const { view, id } = where.value;
  const title = TITLES[view];
  const heading = useRef<HTMLHeadingElement>(null);
  const first = useRef(true);
  useEffect(() => {
    document.title = `${title}${id ? ` ${view === "job" || view === "run" ? shortId(id) : id}` : ""} · ${cluster.value?.name ?? "Relais"}`;
    // For keyboards and screen readers, the focus moves to the top of a new view, unless a key has put it in a field.
    if (!first.current && !document.activeElement?.matches("input")) heading.current?.focus({ preventScroll: true });
    first.current = false;
  }, [view, id, cluster.value?.name]);
  return (
    <>
      <a class="skip" href="#main">
        Skip to content
      </a>
      <Top />
      <Menu />
      <main id="main" tabIndex={-1}>
        <Gone />
        <OldData />
        <h1 ref={heading} tabIndex={-1} class={id === "" ? undefined : "kind"}>
          {title}
        </h1>
        <Body view={view} id={id} />
      </main>
      <NoticeBar />
      <Confirmation />
      <AccountDialog />
      <Help />
    </>
  );
}

function Body({ view, id }: { view: string; id: string }) {
  if (!mayOpen(view))
    return (
      <p>
        You don't have access to this page. <a href={hrefOf("home")}>Home</a>
      </p>
    );
  switch (view) {
    case "home":
      return <Home />;
    case "alerts":
      return <Alerts />;
    case "cluster":
      return <ClusterView />;
    case "service":
      return <ServiceView key={id} name={id} />;
    case "nodes":
      return <Nodes />;
    case "node":
      return <NodeView key={id} name={id} />;
    case "jobs":
      return <Jobs />;
    case "job":
      return <JobView key={id} id={id} />;
    case "queues":
      return <Queues />;
    case "schedules":
      return <Schedules />;
    case "workflows":
      return <Workflows />;
    case "workflow":
      return <WorkflowView key={id} name={id} />;
    case "run":
      return <RunView key={id} id={id} />;
    case "runs":
      return <RunsView />;
    case "cursors":
      return <CursorsView />;
    case "failures":
      return <Failures />;
    case "output":
      return <OutputSearch />;
    case "services":
      return <Services />;
    case "failovers":
      return <Failovers />;
    case "audit":
      return <Audit />;
    case "settings":
      return <Settings />;
    case "submit":
      return <Submit />;
    default:
      return (
        <p>
          This page doesn't exist. <a href={hrefOf("home")}>Home</a>
        </p>
      );
  }
}

function Top() {
  const now = cluster.value;
  return (
    <header class="top">
      <a class="brand" href={hrefOf("home")}>
        <svg viewBox="0 0 32 32" aria-hidden="true">
          <g fill="none" stroke="currentColor" stroke-width="3" stroke-linecap="round">
            <path d="M8 23 15.2 9 24 23" />
          </g>
          <g fill="currentColor">
            <circle cx="15.2" cy="9" r="4" />
            <circle cx="8" cy="23" r="4" />
            <circle cx="24" cy="23" r="4" />
          </g>
        </svg>
        <span>{now?.name ?? "relais"}</span>
      </a>
      {now && (now.status !== "running" || now.paused) && <StatusBadge of={now} />}
      <Search />
      <span class="grow" />
      <Connection />
      <IconButton icon={THEME_ICONS[theme.value]} label={`Theme: ${theme.value}`} class="quiet" onClick={nextTheme} />
      <IconButton icon={Keyboard} label="Shortcuts" class="quiet shortcuts" onClick={() => (helpShown.value = true)} />
      <AccountButton />
    </header>
  );
}

function Connection() {
  const time = useSignal(Date.now());
  useEffect(() => {
    const timer = setInterval(() => (time.value = Date.now()), 1_000);
    return () => clearInterval(timer);
  }, []);
  const state = link.value;
  const isOld = ["live", "polling"].includes(state) && cluster.value?.dispatcher === null;
  const said = isOld
    ? "stale data"
    : describeConnection(state, lastResponseAt.value, Math.max(time.value, lastResponseAt.value));
  // Read aloud when it changes, and not every second.
  return (
    <span class={`link ${state}`} id="link" data-state={state} title={`served by ${servingNode()}`}>
      <span class="dot" aria-hidden="true" />
      <span aria-hidden="true">{said}</span>
      <span class="offscreen" role="status">
        {state === "lost" ? "reconnecting" : state}
      </span>
      <span class="muted served"> {servingNode()}</span>
    </span>
  );
}

/** A node without a dispatcher still answers, but its ledger no longer follows what happens. */
function OldData() {
  if (cluster.value?.dispatcher !== null || link.value === "lost") return null;
  return (
    <div class="trouble" id="old-data" role="alert">
      <p>
        This page may be out of date because {servingNode()} can't reach a dispatcher. Anything shown as running or
        healthy may have stopped.
      </p>
      <p>{cluster.value.reason}</p>
    </div>
  );
}

/** Links to the other nodes, shown when the node that serves the page is down. */
function Gone() {
  if (redirectingTo.value !== null)
    return (
      <div class="trouble" role="alert">
        <p>
          {servingNode()} isn't responding. Switching to {redirectingTo.value}…
        </p>
      </div>
    );
  if (silentSince.value === null || link.value !== "lost" || places.value.length === 0) return null;
  return (
    <div class="trouble" role="alert">
      <p>{servingNode()} isn't responding, so this page may be out of date. Switch to another node:</p>
      <ul class="places">
        {places.value.map((one) => (
          <li key={one.name}>
            <a class="button" href={one.href} onClick={() => carryToken(one.href)}>
              {one.name}
            </a>
          </li>
        ))}
      </ul>
    </div>
  );
}

function Help() {
  if (!helpShown.value) return null;
  const close = () => (helpShown.value = false);
  const key = (keys: string[], what: string) => (
    <div key={what}>
      <dt>
        {keys.map((one) => (
          <kbd key={one}>{one}</kbd>
        ))}
      </dt>
      <dd>{what}</dd>
    </div>
  );
  return (
    <Dialog title="Keyboard shortcuts" onClose={close}>
      <dl class="keys">
        {key(["/"], "Search")}
        {VIEW_KEYS.filter(([, view]) => mayOpen(view)).map(([letter, , what]) => key(["g", letter], what))}
        {key(["j"], "Next job in the list")}
        {key(["k"], "Previous job in the list")}
        {key(["?"], "Show this help")}
      </dl>
      <label class="check">
        <input type="checkbox" checked={keysOn.value} onChange={(event) => switchKeys(event.currentTarget.checked)} />{" "}
        Enable single-key shortcuts
      </label>
      <div class="buttons">
        <button type="button" class="primary" onClick={close}>
          Close
        </button>
      </div>
    </Dialog>
  );
}
