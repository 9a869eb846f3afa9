// Highlights the first match of a search in a text.

/** `text` may be one piece of a line, in which case it starts at `offset` and may contain only part of the match. */
export function marked(text: string, needle: string, line = text, offset = 0) {
  const match = needle === "" ? -1 : line.toLowerCase().indexOf(needle.toLowerCase());
  const [start, end] = [Math.max(0, match - offset), match + needle.length - offset];
  if (match < 0 || end <= 0 || start >= text.length) return text;
  return (
    <>
      {text.slice(0, start)}
      <mark>{text.slice(start, end)}</mark>
      {text.slice(end)}
    </>
  );
}
