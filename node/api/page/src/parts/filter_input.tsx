// A field whose text is a parameter of the address.

import type { ComponentProps } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { setInQuery, where } from "../router";

/** Gets its text from the address only when that changes. With `value`, each new drawing would erase what the user is typing. */
export function FilterInput({ field, ...attributes }: { field: string } & ComponentProps<"input">) {
  const input = useRef<HTMLInputElement>(null);
  const text = where.value.query.get(field) ?? "";
  useLayoutEffect(() => {
    if (input.current !== null) input.current.value = text;
  }, [text]);
  return (
    <input
      {...attributes}
      ref={input}
      // Escape empties a search field without a change event.
      onInput={(event) => event.currentTarget.value === "" && setInQuery(field, "")}
      onChange={(event) => setInQuery(field, event.currentTarget.value.trim())}
    />
  );
}
