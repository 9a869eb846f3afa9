// Dialogs, and the notice with the result of an action. A dialog is a native one: it holds the focus,
// and Escape closes it.

import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { errorText } from "../api/client";
import { Prose } from "./widgets";

export function Dialog({
  title,
  onClose,
  children,
}: {
  title: string;
  onClose: () => void;
  children: ComponentChildren;
}) {
  const ref = useRef<HTMLDialogElement>(null);
  useEffect(() => {
    const before = document.activeElement;
    const own = ref.current;
    own?.showModal();
    // Enter confirms a question that has no fields, unless the action is destructive.
    if (!own?.querySelector("input, textarea, select")) own?.querySelector<HTMLElement>("button.primary")?.focus();
    return () => {
      // A key may have moved the focus meanwhile.
      const at = document.activeElement;
      const isFree = at === null || at === document.body || own?.contains(at) === true;
      if (isFree && before instanceof HTMLElement && before.isConnected) before.focus();
    };
  }, []);
  return (
    <dialog
      ref={ref}
      aria-labelledby="dialog-title"
      onCancel={(event) => {
        event.preventDefault();
        onClose();
      }}
    >
      <h2 id="dialog-title">{title}</h2>
      {children}
    </dialog>
  );
}

interface Question {
  title: string;
  body: ComponentChildren;
  verb: string;
  danger: boolean;
  act: () => Promise<string>;
}

const question = signal<Question | null>(null);

export interface Notice {
  text: string;
  bad: boolean;
  href?: string | undefined;
}

export const notice = signal<Notice | null>(null);
let noticeTimer: ReturnType<typeof setTimeout> | undefined;

export function showNotice(text: string, bad = false, href?: string): void {
  notice.value = { text, bad, href };
  clearTimeout(noticeTimer);
  // A notice that ends in an ellipsis reports progress, so it stays until the result replaces it.
  if (!bad && !text.endsWith("…")) noticeTimer = setTimeout(() => (notice.value = null), 8_000);
}

/** Asks for confirmation, runs `act`, and shows its result as a notice. */
export function confirmed(asked: Omit<Question, "danger"> & { danger?: boolean }): void {
  question.value = { danger: false, ...asked };
}

/** Runs an action at once, and shows its result, if it has one, as a notice. */
export async function done(act: () => Promise<string | null>): Promise<void> {
  try {
    const text = await act();
    if (text !== null) showNotice(text);
  } catch (error) {
    showNotice(errorText(error), true);
  }
}

/** A click handler for a button that toggles. The second click of a double click would undo the first. */
export function onSingleClick(act: () => unknown): (event: MouseEvent) => void {
  return (event) => void (event.detail < 2 && act());
}

export function Confirmation() {
  const asked = question.value;
  const [busy, setBusy] = useState(false);
  const [failed, setFailed] = useState<string | null>(null);
  if (asked === null) return null;
  const close = () => {
    question.value = null;
    setFailed(null);
    setBusy(false);
  };
  const act = async (event: Event) => {
    event.preventDefault();
    setBusy(true);
    setFailed(null);
    try {
      const text = await asked.act();
      close();
      showNotice(text);
    } catch (error) {
      setFailed(errorText(error));
      setBusy(false);
    }
  };
  return (
    <Dialog title={asked.title} onClose={close}>
      <form class="confirmation" onSubmit={act}>
        <div class="dialog-body">{asked.body}</div>
        {failed && (
          <p class="field-error" role="alert">
            <Prose text={failed} />
          </p>
        )}
        <div class="buttons">
          <button type="button" onClick={close} disabled={busy}>
            {" "}
            {asked.verb.startsWith("Cancel") ? "Go back" : "Cancel"}{" "}
          </button>
          <button class={asked.danger ? "danger" : "primary"} disabled={busy}>
            {asked.verb}
          </button>
        </div>
      </form>
    </Dialog>
  );
}

export function NoticeBar() {
  const said = notice.value;
  return (
    <div class="notices" role="status" aria-live="polite">
      {said && (
        <div class={said.bad ? "notice bad" : "notice"}>
          <span>
            <Prose text={said.text} />
          </span>
          {said.href && <a href={said.href}>View</a>}
          <button type="button" class="quiet" aria-label="Dismiss" onClick={() => (notice.value = null)}>
            ×
          </button>
        </div>
      )}
    </div>
  );
}
