// A kept file in the page, with a button that downloads it.

import { useSignal } from "@preact/signals";
import { useEffect, useRef } from "preact/hooks";
import { errorText, send } from "../../api/client";
import { download } from "../../api/download";
import type { KeptFile } from "../../api/types";
import { done } from "../../parts/dialogs";
import { ValueTable } from "../../parts/values";
import { ErrorMessage, Loading } from "../../parts/widgets";
import { type Content, contentOf } from "./file_content";

/** A larger file lies in a store outside the cluster. The node would fetch all of it before it answers. */
const BYTES_MAX = 16 << 20;

export function Preview({ file }: { file: KeptFile }) {
  const content = useSignal<Content | null>(null);
  const error = useSignal<string | null>(null);
  const box = useRef<HTMLDivElement>(null);
  const path = `v1/jobs/${file.job}/file?path=${encodeURIComponent(file.path)}`;
  const isTooLarge = file.size > BYTES_MAX;

  useEffect(() => {
    if (isTooLarge) return undefined;
    const stop = new AbortController();
    const read = async () => (content.value = await contentOf(file.path, await send(path, { signal: stop.signal })));
    read().catch((thrown: unknown) => (error.value = errorText(thrown)));
    return () => stop.abort();
  }, [path]);
  useEffect(() => void box.current?.scrollIntoView({ block: "nearest" }), [content.value]);

  const save = () => done(() => download(path, file.path.slice(file.path.lastIndexOf("/") + 1)));
  const shown = content.value;
  return (
    <div class="preview" ref={box}>
      {error.value !== null && <ErrorMessage what={error.value} />}
      {error.value === null && shown === null && !isTooLarge && <Loading what="the file" />}
      {shown?.kind === "picture" && (
        <img
          src={shown.address}
          alt={`Preview of ${file.path}`}
          onError={() => (error.value = "Your browser can't display this image.")}
        />
      )}
      {shown?.kind === "rows" && (
        <ValueTable label={file.path} columns={shown.rows[0] ?? []} rows={shown.rows.slice(1)} firstNumber={2} />
      )}
      {shown?.kind === "text" && (
        <pre tabIndex={0} aria-label={file.path}>
          <code>{shown.text}</code>
        </pre>
      )}
      <div class="ends">
        <small>
          {file.size === 0 && "This file is empty."}
          {isTooLarge && "This file is too large for a preview."}
          {shown?.kind === "binary" && "Binary files can't be previewed."}
          {shown !== null && "isCut" in shown && shown.isCut && "Showing only the beginning of the file."}
        </small>
        <button type="button" aria-label={`Download ${file.path}`} onClick={save}>
          Download
        </button>
      </div>
    </div>
  );
}
