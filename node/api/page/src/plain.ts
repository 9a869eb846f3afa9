// Text of users is shown as text. Control characters and marks that change the direction of writing could hide or
// reorder what stands beside them, so they are shown as escapes.

import { options, type VNode } from "preact";

// Line breaks and tabs stay: they do no harm.
// oxlint-disable-next-line no-control-regex
const HIDDEN = /[\u0000-\u0008\u000b-\u001f\u007f-\u009f\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff]/g;

/** The text with an escape such as `\u202e` for each hidden character. */
export function plain(text: string): string {
  return text.replace(HIDDEN, (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** Makes all text of the page plain. A text node has no type, and its text in place of properties. */
export function startPlainText(): void {
  const before = options.vnode;
  options.vnode = (node: VNode) => {
    const text = node as { type: unknown; props: unknown };
    if (text.type === null && typeof text.props === "string") text.props = plain(text.props);
    before?.(node);
  };
}
