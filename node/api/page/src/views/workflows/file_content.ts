// Reads the beginning of a file as text, as rows or as a picture. No file is ever read as HTML.

import Papa from "papaparse";

export type Content =
  | { kind: "text"; text: string; isCut: boolean }
  | { kind: "rows"; rows: string[][]; isCut: boolean }
  | { kind: "picture"; address: string }
  | { kind: "binary" };

const TEXT_BYTES_MAX = 256 << 10;
const ROWS_MAX = 200;
const PICTURE_TYPES = new Map([
  ["png", "image/png"],
  ["jpg", "image/jpeg"],
  ["jpeg", "image/jpeg"],
  ["gif", "image/gif"],
  ["webp", "image/webp"],
  ["svg", "image/svg+xml"],
]);

async function beginningOf(response: Response): Promise<{ bytes: Uint8Array; isCut: boolean }> {
  const bytes = new Uint8Array(TEXT_BYTES_MAX);
  const reader = response.body?.getReader();
  let length = 0;
  for (;;) {
    const piece = (await reader?.read())?.value;
    if (piece === undefined) return { bytes: bytes.subarray(0, length), isCut: false };

    bytes.set(piece.subarray(0, TEXT_BYTES_MAX - length), length);
    length += piece.length;
    if (length > TEXT_BYTES_MAX) {
      await reader?.cancel();
      return { bytes, isCut: true };
    }
  }
}

/** Without a byte order mark, text is UTF-8, and U+FFFD marks each malformed byte. A cut may have split the last character. */
function decode(bytes: Uint8Array, isCut: boolean): string {
  if (bytes[0] === 0xff && bytes[1] === 0xfe) return new TextDecoder("utf-16le").decode(bytes);
  if (bytes[0] === 0xfe && bytes[1] === 0xff) return new TextDecoder("utf-16be").decode(bytes);
  return new TextDecoder("utf-8").decode(bytes, { stream: isCut });
}

/** A `blob:` address would have the page's origin. In a tab of its own, an SVG file could then run its scripts as the page. */
async function addressOf(response: Response, type: string): Promise<string> {
  const blob = new Blob([await response.arrayBuffer()], { type });
  return new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.addEventListener("load", () => resolve(String(reader.result)));
    reader.addEventListener("error", () => reject(reader.error));
    reader.readAsDataURL(blob);
  });
}

/** Returns `null` for a text with broken quotes, since a table would hide that fault. */
function rowsOf(text: string, isCut: boolean): Content | null {
  const whole = isCut ? text.slice(0, text.lastIndexOf("\n")) : text.replace(/[\r\n]+$/, "");
  const { data, errors, meta } = Papa.parse<string[]>(whole, { preview: ROWS_MAX + 1 });
  if (data.length === 0 || errors.some((error) => error.type === "Quotes")) return null;
  return { kind: "rows", rows: data, isCut: isCut || meta.cursor < whole.length };
}

export async function contentOf(path: string, response: Response): Promise<Content> {
  const ending = path.slice(path.lastIndexOf(".") + 1).toLowerCase();
  const pictureType = PICTURE_TYPES.get(ending);
  if (pictureType !== undefined) return { kind: "picture", address: await addressOf(response, pictureType) };

  const { bytes, isCut } = await beginningOf(response);
  const text = decode(bytes, isCut);
  if (text.includes("\0")) return { kind: "binary" };

  const rows = ending === "csv" || ending === "tsv" ? rowsOf(text, isCut) : null;
  return rows ?? { kind: "text", text: text.replaceAll("\r\n", "\n"), isCut };
}
