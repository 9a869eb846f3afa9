// JSON text without a loss. JavaScript changes the digits of large numbers and the order of some keys, so users' JSON
// is kept as text: it is shown, edited and sent as it is. Pure.

/** JSON text that `write` puts in unchanged. */
export class Raw {
  constructor(readonly text: string) {}
}

const TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s{}[\],:"]+/gs;

/** The text of each member of a JSON object. */
export function members(text: string): Map<string, string> {
  const found = new Map<string, string>();
  let depth = 0;
  let name: string | null = null;
  let from = 0;
  let before: string | null = null;
  for (const token of text.matchAll(TOKENS)) {
    const word = token[0];
    const isEnd = depth === 1 && (word === "," || word === "}");
    if (isEnd && name !== null) {
      found.set(name, text.slice(from, token.index).trim());
      name = null;
    }
    if (depth === 1 && word === ":" && name === null && before !== null) {
      name = JSON.parse(before) as string;
      from = token.index + 1;
    }
    if (word === "{" || word === "[") depth += 1;
    if (word === "}" || word === "]") depth -= 1;
    before = word.startsWith('"') ? word : null;
  }
  return found;
}

/** The text of each item of a JSON list. */
export function items(text: string): string[] {
  const found: string[] = [];
  let depth = 0;
  let from = text.indexOf("[") + 1;
  for (const { 0: word, index } of text.matchAll(TOKENS)) {
    if (depth === 1 && (word === "," || word === "]")) {
      found.push(text.slice(from, index).trim());
      from = index + 1;
    }
    if (word === "{" || word === "[") depth += 1;
    if (word === "}" || word === "]") depth -= 1;
  }
  return found.filter((item) => item !== "");
}

/** The same JSON on several lines. */
export function pretty(text: string): string {
  const parts: string[] = [];
  let depth = 0;
  let before = "";
  for (const [word] of text.matchAll(TOKENS)) {
    const closes = word === "}" || word === "]";
    const opened = before === "{" || before === "[";
    if (closes) depth -= 1;
    if ((closes && !opened) || (!closes && opened) || before === ",") parts.push("\n", "  ".repeat(depth));
    parts.push(word === ":" ? ": " : word);
    if (word === "{" || word === "[") depth += 1;
    before = word;
  }
  return parts.join("");
}

/** Like `JSON.stringify`, but with the text of each `Raw`. */
export function write(value: unknown): string {
  if (value instanceof Raw) return value.text;
  if (Array.isArray(value)) return `[${value.map((one) => write(one ?? null)).join(",")}]`;
  if (typeof value !== "object" || value === null) return JSON.stringify(value ?? null);
  const known = Object.entries(value).filter(([, one]) => one !== undefined);
  return `{${known.map(([name, one]) => `${JSON.stringify(name)}:${write(one)}`).join(",")}}`;
}

export function isJson(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}
