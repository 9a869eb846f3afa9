// Writes JSON text as YAML, with the order of its keys and the digits of its numbers. Pure.

import { items, members } from "../../json";

const PLAIN = /^[A-Za-z_/][\w./-]*( [\w./=-]+)*$/;
const OTHER_MEANING = /^(true|false|null|yes|no|on|off|y|n)$/i;
/** A block has no escapes, and its first line tells its indentation. */
const FITS_BLOCK = /^(?=\S)([^\p{C}\p{Zl}\p{Zp}]|[\n\t])*$/u;
const LINE_MAX = 100;

function scalar(json: string): string {
  const value: unknown = JSON.parse(json);
  return typeof value === "string" && PLAIN.test(value) && !OTHER_MEANING.test(value) ? value : json;
}

/** The text after the colon of a key, or after the dash of an item. */
function nested(json: string, indent: string): string {
  if (json.startsWith("{")) {
    const key = (name: string) => (name === "on" ? name : scalar(JSON.stringify(name)));
    return (
      [...members(json)].map(([name, value]) => `\n${indent}${key(name)}:${nested(value, `${indent}  `)}`).join("") ||
      " {}"
    );
  }
  if (json.startsWith("[")) {
    const all = items(json);
    const isShort = json.length < LINE_MAX && all.every((item) => !/^[[{]/.test(item));
    return isShort
      ? ` [${all.map(scalar).join(", ")}]`
      : all.map((item) => `\n${indent}- ${nested(item, `${indent}  `).trimStart()}`).join("");
  }

  const value: unknown = JSON.parse(json);
  if (typeof value !== "string" || !/["\n\\]/.test(value) || !FITS_BLOCK.test(value) || value.endsWith("\n\n"))
    return ` ${scalar(json)}`;
  const lines = value.replace(/\n$/, "").split("\n");
  return ` |${value.endsWith("\n") ? "" : "-"}${lines.map((line) => `\n${indent}${line}`).join("")}`;
}

export function yamlOf(json: string): string {
  return nested(json, "").trimStart();
}

/** Changes the JSON text of each member of an object. */
function withMembers(json: string, change: (value: string, name: string) => string): string {
  return `{${[...members(json)].map(([name, value]) => `${JSON.stringify(name)}:${change(value, name)}`).join(",")}}`;
}

/** A stored step has the size and the hash of each file, where its author wrote only the path. */
function withPaths(step: string): string {
  const pathOf = (file: string) => members(file).get("path") ?? file;
  return withMembers(step, (value, name) => (name === "files" ? `[${items(value).map(pathOf).join(",")}]` : value));
}

export function yamlOfStep(json: string): string {
  return yamlOf(withPaths(json));
}

export function yamlOfWorkflow(json: string): string {
  return yamlOf(
    withMembers(json, (value, name) => {
      if (name === "steps") return withMembers(value, withPaths);
      return name === "defaults" ? withPaths(value) : value;
    }),
  );
}
