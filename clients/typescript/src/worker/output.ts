import type * as api from "../api.ts";
import type { Stream } from "./channel.ts";

const PIECE_CHARS_MAX = 1000;
const REPORT_PIECES_MAX = 1000;
/** If a handler prints faster than this can be sent, the oldest output is dropped, and the cluster notes the gap. */
const WAITING_BYTES_MAX = 8 << 20;
const PIECES = new RegExp(`.{1,${PIECE_CHARS_MAX}}`, "gsu");

interface Piece {
  start: number;
  end: number;
  stream: Stream;
  text: string;
}

/** An attempt's output that the cluster hasn't accepted yet. Offsets count UTF-8 bytes, as the API does. */
export class Output {
  written = 0;
  readonly #pieces: Piece[] = [];

  get waitingBytes(): number {
    return this.written - (this.#pieces[0]?.start ?? this.written);
  }

  write(stream: Stream, text: string): void {
    for (const [part] of text.toWellFormed().matchAll(PIECES)) {
      const start = this.written;
      this.written += Buffer.byteLength(part);
      this.#pieces.push({ start, end: this.written, stream, text: part });
    }
    // Dropping in large steps keeps a flood of short lines from moving the whole array each time.
    if (this.waitingBytes > WAITING_BYTES_MAX) this.discardUntil(this.written - WAITING_BYTES_MAX * 0.9);
  }

  /** Returns the output for the next report, and the offset at which it ends. */
  next(bytesMax: number): { output: api.WorkerOutput | undefined; end: number } {
    const offset = this.written - this.waitingBytes;
    const pieces: api.WorkerOutputPiece[] = [];
    let end = offset;

    for (const piece of this.#pieces) {
      const last = pieces.at(-1);
      if (last && (piece.end - offset > bytesMax || pieces.length === REPORT_PIECES_MAX)) break;

      if (last?.stream === piece.stream) last.text += piece.text;
      else pieces.push({ stream: piece.stream, text: piece.text });
      end = piece.end;
    }
    return { output: this.written > 0 ? { offset, pieces } : undefined, end };
  }

  discardUntil(offset: number): void {
    const kept = this.#pieces.findIndex((piece) => piece.end > offset);
    this.#pieces.splice(0, kept < 0 ? Infinity : kept);
  }
}
