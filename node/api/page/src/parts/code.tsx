// Source code with syntax highlighting. The highlighter returns a tree, so no text is ever parsed as HTML.

import bash from "highlight.js/lib/languages/bash";
import json from "highlight.js/lib/languages/json";
import python from "highlight.js/lib/languages/python";
import sql from "highlight.js/lib/languages/sql";
import yaml from "highlight.js/lib/languages/yaml";
import { createLowlight } from "lowlight";
import type { ComponentChildren } from "preact";
import { useMemo } from "preact/hooks";

const highlighter = createLowlight({ bash, json, python, sql, yaml });
/** Highlighting a longer text would freeze the browser. */
const HIGHLIGHTED_CHARS_MAX = 100_000;

type Token = ReturnType<typeof highlighter.highlight>["children"][number];

function draw(token: Token, at: number): ComponentChildren {
  if (token.type === "text") return token.value;
  if (token.type !== "element") return null;
  return (
    <span key={at} class={[token.properties["className"]].flat().join(" ")}>
      {token.children.map(draw)}
    </span>
  );
}

/** `language` is a name or a file extension. If it is unknown, the text is shown plain. */
export function Code({ text, language, label }: { text: string; language: string; label: string }) {
  const content = useMemo(() => {
    const canHighlight = text.length <= HIGHLIGHTED_CHARS_MAX && /^[a-z]{1,6}$/.test(language);
    return canHighlight && highlighter.registered(language)
      ? highlighter.highlight(language, text).children.map(draw)
      : text;
  }, [text, language]);

  return (
    <pre class="source" tabIndex={0} aria-label={label}>
      <code>{content}</code>
    </pre>
  );
}
