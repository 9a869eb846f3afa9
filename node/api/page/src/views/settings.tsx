// What admins set up: the settings of the cluster, secrets, connections, channels, tokens and logins. Each has a tab.

import { useSignal } from "@preact/signals";
import { Plus } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { requestJson } from "../api/client";
import { SETTING_DESCRIPTIONS } from "../api/schemas";
import type { Definition, Login, Token } from "../api/types";
import { useResource } from "../live/resource";
import { confirmed, done, showNotice } from "../parts/dialogs";
import { Ago, DataTable, Empty, ErrorMessage, Loading, Prose } from "../parts/widgets";
import { describeGrants, may, mayEverywhere, mayManage } from "../rights";
import { hrefOf, where } from "../router";
import { DefinitionForm, type DefinitionTab, SecretInput } from "./settings/form";
import { requireVersion, secretOf } from "./settings/saving";
import { test } from "./settings/tests";

const POLL_MS = 10_000;
/** The tabs, each with what it says while it is empty. */
const TABS: Record<string, string> = {
  cluster: "",
  secrets: "A secret is a password or a key. Relais stores it encrypted, and masks it in output.",
  connections: "A connection tells Relais how to reach a database or a file store.",
  channels: "A channel is a destination for alerts, such as email or Slack.",
  tokens: "Create one with `relais token create`.",
  logins: "People appear here after they sign in. Set up single sign-on with `relais sign-on set`.",
};
const DEFINITION_TABS: DefinitionTab[] = ["secrets", "connections", "channels"];
const ADMIN_TABS = ["tokens", "logins"];
/** The fields of a definition that have a column of their own, or are not worth one. */
const COMMON = [
  "name",
  "version",
  "queues",
  "nodes",
  "updated_at",
  "last_used_at",
  "last_used_by",
  "used_by",
  "warnings",
];

/** The first cell names the row, and the last one has its buttons. */
interface Row {
  key: string;
  cells: ComponentChildren[];
}

type Table = [columns: string[], rows: Row[]];

interface Actions {
  again: () => void;
  edit: (definition: Definition) => void;
}

export function Settings() {
  const tabs = Object.keys(TABS).filter((one) =>
    one === "cluster" ? mayEverywhere("admin") : may("admin") || !ADMIN_TABS.includes(one),
  );
  const tab = tabs.find((one) => one === where.value.query.get("tab")) ?? tabs[0] ?? "";
  return (
    <>
      <nav class="tabs" aria-label="Settings sections">
        <ul>
          {tabs.map((one) => (
            <li key={one}>
              <a href={hrefOf("settings", { tab: one })} aria-current={one === tab ? "page" : undefined}>
                {one}
              </a>
            </li>
          ))}
        </ul>
      </nav>
      <Tab key={tab} tab={tab} />
    </>
  );
}

function Tab({ tab }: { tab: string }) {
  const path = tab === "cluster" ? "v1/cluster/settings" : `v1/${tab}`;
  const {
    value: { value },
    error,
    again,
  } = useResource<Record<string, unknown>>(path, ["reset"], POLL_MS);
  // The form keeps the definition as it was when it was opened, whatever happens to the list.
  const form = useSignal<{ existing?: Definition } | null>(null);
  const failure = error.value !== null && <ErrorMessage what={error.value} onAgain={again} />;
  if (value === null) return failure || <Loading what={tab} />;

  const [columns, rows] = tableOf(tab, value, { again, edit: (existing) => (form.value = { existing }) });
  const formTab = DEFINITION_TABS.find((one) => one === tab);
  const closeForm = () => {
    form.value = null;
    again();
  };
  return (
    <>
      {failure}
      {formTab && may("admin") && (
        <div class="bar end">
          <button type="button" class="primary" onClick={() => (form.value = {})}>
            <Plus /> New {tab.slice(0, -1)}
          </button>
        </div>
      )}
      {formTab && form.value && <DefinitionForm tab={formTab} existing={form.value.existing} onClose={closeForm} />}
      {rows.length === 0 ? (
        <Empty title={`No ${tab} yet`}>
          <p>
            <Prose text={TABS[tab] ?? ""} />
          </p>
        </Empty>
      ) : (
        <SettingsTable tab={tab} table={[columns, rows]} />
      )}
    </>
  );
}

function SettingsTable({ tab, table: [columns, rows] }: { tab: string; table: Table }) {
  return (
    <DataTable label={`Table of ${tab}`}>
      <table>
        <thead>
          <tr>
            {columns.map((name) => (
              <th key={name} scope="col">
                {name}
              </th>
            ))}
            <th scope="col">
              <span class="offscreen">Actions</span>
            </th>
          </tr>
        </thead>
        <tbody>
          {rows.map(({ key, cells: [name, ...cells] }) => (
            <tr key={key}>
              <th scope="row">{name}</th>
              {cells.map((cell, column) => (
                <td key={column} class={column === cells.length - 1 ? "acts" : "target"}>
                  {cell}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </DataTable>
  );
}

function tableOf(tab: string, value: Record<string, unknown>, actions: Actions): Table {
  const { again } = actions;
  if (tab === "cluster") return ofCluster(value, again);
  if (tab === "tokens") return ofTokens(value[tab] as Token[], again);
  if (tab === "logins") return ofLogins(value[tab] as Login[], again);
  return ofDefinitions(tab, value[tab] as Definition[], actions);
}

/** A button that asks before it sends its request. With `input`, it asks for a text, too. */
function change(
  verb: string,
  name: string,
  effect: string,
  send: (text: string) => Promise<unknown>,
  after: () => void,
  input?: { isSecret: boolean; value: string },
) {
  const ask = () => {
    let text = input?.value ?? "";
    const field = input && (
      <label>
        New value
        {input.isSecret ? (
          <SecretInput onInput={(event) => (text = event.currentTarget.value)} />
        ) : (
          <input autoComplete="off" defaultValue={text} onInput={(event) => (text = event.currentTarget.value)} />
        )}
      </label>
    );
    const act = async () => {
      await send(text);
      after();
      return `${verb}d ${name}.`;
    };
    confirmed({
      title: `${verb} ${name}?`,
      body: (
        <>
          <p>
            <Prose text={effect} />
          </p>
          {field}
        </>
      ),
      verb,
      danger: input === undefined,
      act,
    });
  };
  return (
    <button type="button" aria-label={`${verb} ${name}`} onClick={ask}>
      {verb}…
    </button>
  );
}

function ofCluster(settings: Record<string, unknown>, again: () => void): Table {
  const row = ([name, value]: [string, unknown]) => {
    const send = (text: string) => requestJson("v1/cluster/settings", { method: "PATCH", body: { [name]: text } });
    const description = SETTING_DESCRIPTIONS[name] ?? "";
    const cells = [
      <div key="name" class="setting">
        {name}
        <small>
          <Prose text={description} />
        </small>
      </div>,
      String(value),
      change("Change", name, description, send, again, {
        isSecret: false,
        value: String(value),
      }),
    ];
    return { key: name, cells };
  };
  return [["Setting", "Value"], Object.entries(settings).map(row)];
}

function ofTokens(tokens: Token[], again: () => void): Table {
  const row = (token: Token) => {
    const [name, send] = [token.name ?? token.id, () => requestJson(`v1/tokens/${token.id}`, { method: "DELETE" })];
    const expires = token.expires_at === null ? "never" : <Ago at={token.expires_at} />;
    const role = token.worker_only
      ? `join, ${token.ephemeral ? "ephemeral" : "worker-only"}${token.reserved ? ", reserved" : ""}`
      : (token.role ?? token.kind);
    const grants = token.grants?.length ? describeGrants(token.grants) : token.queues?.join(", ");
    const limits = (
      <div>
        {grants}
        {token.isolation_warning && (
          <small>
            <Prose text={token.isolation_warning} />
          </small>
        )}
      </div>
    );
    const cells = [
      name,
      <span key="role" class="unbroken">
        {role}
      </span>,
      limits,
      token.created_by,
      expires,
      change("Revoke", name, "The token will stop working immediately.", send, again),
    ];
    return { key: token.id, cells };
  };
  return [["Name", "Role", "Grants", "Created by", "Expires"], tokens.map(row)];
}

function ofLogins(logins: Login[], again: () => void): Table {
  const row = (login: Login) => {
    const send = () => requestJson(`v1/logins/${encodeURIComponent(login.name)}`, { method: "DELETE" });
    const revoke = change(
      "Revoke",
      login.name,
      "This ends all of the person's sessions. They can sign in again if a sign-on rule still allows it.",
      send,
      again,
    );
    const cells = [login.name, describeGrants(login.grants), <Ago key="expires" at={login.expires_at} />, revoke];
    return { key: `${login.name} ${login.expires_at}`, cells };
  };
  return [["Person", "Grants", "Expires"], logins.map(row)];
}

/** Writes the value of a field in words instead of JSON. */
function describe(value: unknown): string {
  if (Array.isArray(value)) return value.map(describe).join(", ");
  if (typeof value === "string" && value.includes("-----BEGIN CERTIFICATE")) return "a certificate";
  if (typeof value !== "object" || value === null) return String(value);
  return Object.entries(value)
    .map(([field, inner]) => `${field} ${describe(inner)}`)
    .join(" ");
}

function startTest(tab: string, definition: Definition): void {
  showNotice(`Testing ${definition.name}…`);
  void done(() => test(tab, definition));
}

function ofDefinitions(tab: string, all: Definition[], { again, edit }: Actions): Table {
  const row = (one: Definition) => {
    const path = `v1/${tab}/${encodeURIComponent(one.name)}`;
    const own = Object.entries({ ...one.nodes, ...one }).filter(([field]) => !COMMON.includes(field));
    const fields = own.map(([field, value]) => (
      <span key={field} class="block">
        <span class="muted">{field}:</span> {describe(value)}
      </span>
    ));
    const warnings = one.warnings?.map(({ detail }) => (
      <small key={detail} class="field-error">
        <Prose text={detail} />
      </small>
    ));
    const users = one.used_by?.map((user) => `${user.kind} ${user.name}`).join(", ");
    const actions = mayManage(one.queues) && (
      <>
        {tab !== "secrets" && (
          <button type="button" aria-label={`Test ${one.name}`} onClick={() => startTest(tab, one)}>
            Test
          </button>
        )}
        {tab !== "secrets" && (
          <button type="button" aria-label={`Edit ${one.name}`} onClick={() => edit(one)}>
            Edit…
          </button>
        )}
        {tab === "secrets" &&
          change(
            "Change",
            one.name,
            "New attempts will use the new value. Running attempts keep the old one.",
            async (text) => {
              await requireVersion(tab, one.name, one.version);
              await requestJson(path, { method: "PUT", body: { value: secretOf(text) } });
            },
            again,
            { isSecret: true, value: "" },
          )}
        {change(
          "Delete",
          one.name,
          users
            ? `These use it and will fail: ${users}.`
            : "No stored definition uses it, but any job that does will fail.",
          () => requestJson(path, { method: "DELETE" }),
          again,
        )}
      </>
    );
    const cells = [
      one.name,
      <div key="fields">
        {fields}
        <small>version {one.version}</small>
        {warnings}
      </div>,
      users,
      one.queues.join(", ") || "all",
      <Ago key="changed" at={one.updated_at} />,
      <Ago key="used" at={one.last_used_at} />,
      actions,
    ];
    return { key: one.name, cells };
  };
  return [["Name", "Details", "Used by", "Queues", "Changed", "Last used"], all.map(row)];
}
