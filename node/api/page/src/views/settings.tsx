// What admins set up: the settings of the cluster, secrets, connections, channels and tokens. Each has a tab.

import type { ComponentChildren } from "preact";
import { requestJson } from "../api/client";
import type { ChannelTest, Definition, Token } from "../api/types";
import { useResource } from "../live/resource";
import { confirmed, done } from "../parts/dialogs";
import { Ago, DataTable, Empty, ErrorMessage, Loading } from "../parts/widgets";
import { hrefOf, where } from "../router";

const POLL_MS = 10_000;
/** The tabs, each with the command that creates such a thing. */
const TABS: Record<string, string> = { cluster: "cluster set", secrets: "secrets set", connections: "connections set", channels: "channels set", tokens: "token create" };
/** The fields of a definition that have a column of their own, or are not worth one. */
const COMMON = ["name", "version", "queues", "nodes", "updated_at", "last_used_at", "last_used_by"];

/** The names of the columns, and the cells of each row. The first cell names the row, and the last one has its buttons. */
type Table = [string[], ComponentChildren[][]];

export function Settings() {
  const tab = Object.keys(TABS).find((one) => one === where.value.query.get("tab")) ?? "cluster";
  return (
    <>
      <nav class="tabs" aria-label="Kinds of settings">
        <ul>{Object.keys(TABS).map((one) => <li key={one}><a href={hrefOf("settings", { tab: one })} aria-current={one === tab ? "page" : undefined}>{one}</a></li>)}</ul>
      </nav>
      <Tab key={tab} tab={tab} />
      <p class="note"><code>relais {TABS[tab]} --help</code> explains how to set them.</p>
    </>
  );
}

function Tab({ tab }: { tab: string }) {
  const path = tab === "cluster" ? "v1/cluster/settings" : `v1/${tab}`;
  const { value: { value }, error, again } = useResource<Record<string, unknown>>(path, ["reset"], POLL_MS);
  if (error.value !== null) return <ErrorMessage what={error.value} onAgain={again} />;
  if (value === null) return <Loading what={tab} />;
  const [columns, rows] = tab === "cluster" ? ofCluster(value, again) : tab === "tokens" ? ofTokens(value[tab] as Token[], again) : ofDefinitions(tab, value[tab] as Definition[], again);
  if (rows.length === 0) return <Empty title={`No ${tab} yet`} />;
  return (
    <DataTable label={`Table of ${tab}`}>
      <table>
        <thead><tr>{columns.map((name) => <th key={name} scope="col">{name}</th>)}<th scope="col"><span class="offscreen">Actions</span></th></tr></thead>
        <tbody>
          {rows.map(([name, ...cells], place) => (
            <tr key={place}><th scope="row">{name}</th>{cells.map((cell, column) => <td key={column} class={column === cells.length - 1 ? "acts" : "target"}>{cell}</td>)}</tr>
          ))}
        </tbody>
      </table>
    </DataTable>
  );
}

/** A button that asks before it sends its request. With `input`, it asks for a text, too. */
function change(verb: string, name: string, effect: string, send: (text: string) => Promise<unknown>, after: () => void, input?: { type: "text" | "password"; value: string }) {
  const ask = () => {
    let text = input?.value ?? "";
    const field = input && <label>New value<input type={input.type as "text"} autoComplete="off" defaultValue={text} onInput={(event) => (text = event.currentTarget.value)} /></label>;
    const act = async () => {
      await send(text);
      after();
      return `${name} is ${verb.toLowerCase()}d.`;
    };
    confirmed({ title: `${verb} ${name}?`, body: <><p>{effect}</p>{field}</>, verb: `${verb} it`, danger: input === undefined, act });
  };
  return <button type="button" aria-label={`${verb} ${name}`} onClick={ask}>{verb} …</button>;
}

function ofCluster(settings: Record<string, unknown>, again: () => void): Table {
  const row = ([name, value]: [string, unknown]) => {
    const send = (text: string) => requestJson("v1/cluster/settings", { method: "PATCH", body: { [name]: text } });
    return [name, String(value), change("Change", name, "The change applies to all nodes at once.", send, again, { type: "text", value: String(value) })];
  };
  return [["Setting", "Value"], Object.entries(settings).map(row)];
}

function ofTokens(tokens: Token[], again: () => void): Table {
  const row = (token: Token) => {
    const [name, send] = [token.name ?? token.id, () => requestJson(`v1/tokens/${token.id}`, { method: "DELETE" })];
    const expires = token.expires_at === null ? "never" : <Ago at={token.expires_at} />;
    const role = token.worker_only ? "join, worker-only" : (token.role ?? token.kind);
    return [name, role, token.queues?.join(", ") || "all", expires, change("Revoke", name, "It stops working at once.", send, again)];
  };
  return [["Name", "Role", "Queues", "Expires"], tokens.map(row)];
}

function ofDefinitions(tab: string, all: Definition[], again: () => void): Table {
  const row = (one: Definition) => {
    const path = `v1/${tab}/${encodeURIComponent(one.name)}`;
    const own = Object.entries({ ...one.nodes, ...one }).filter(([field]) => !COMMON.includes(field));
    const fields = own.map(([field, value]) => <span key={field} class="block">{field}: {typeof value === "string" ? value : JSON.stringify(value)}</span>);
    const test = async () => {
      const { error } = await requestJson<ChannelTest>(`${path}:test`, { method: "POST" });
      if (error !== null) throw new Error(error);
      return `${one.name} has taken a message.`;
    };
    const actions = (
      <>
        {tab === "channels" && <button type="button" aria-label={`Test ${one.name}`} onClick={() => void done(test)}>Test</button>}
        {tab === "secrets" && change("Change", one.name, "Attempts that start from now on get it.", (value) => requestJson(path, { method: "PUT", body: { value } }), again, { type: "password", value: "" })}
        {change("Delete", one.name, "Work that needs it will fail.", () => requestJson(path, { method: "DELETE" }), again)}
      </>
    );
    return [one.name, <div key="fields">{fields}<small>version {one.version}</small></div>, one.queues.join(", ") || "all", <Ago key="changed" at={one.updated_at} />, <Ago key="used" at={one.last_used_at} />, actions];
  };
  return [["Name", "Details", "Queues", "Changed", "Last used"], all.map(row)];
}
