// The buttons that turn the pages of the history.

import type { Signal } from "@preact/signals";

/** `cursors` has those of all pages up to the one that is shown. */
export function Pager({ cursors, next }: { cursors: Signal<string[]>; next: string | null | undefined }) {
  const isLoading = next === cursors.value.at(-1);
  return (
    <span class="buttons">
      <button
        type="button"
        disabled={!next}
        onClick={() => next && !isLoading && (cursors.value = [...cursors.value, next])}
      >
        Older
      </button>
      <button
        type="button"
        disabled={cursors.value.length === 0}
        onClick={() => (cursors.value = cursors.value.slice(0, -1))}
      >
        Newer
      </button>
    </span>
  );
}
