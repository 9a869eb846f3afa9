// Redirects what a handler prints to its job's output.

import { StringDecoder } from "node:string_decoder";
import type { Stream } from "./channel.ts";

export type Sink = (stream: Stream, text: string) => void;

/** `currentSink` returns nothing for output that belongs to no job, which then goes to the worker's own stream. */
export function captureOutput(currentSink: () => Sink | undefined): void {
  for (const name of ["stdout", "stderr"] as const) {
    const stream = process[name];
    const writeThrough = stream.write.bind(stream) as (...args: unknown[]) => boolean;
    // A subprocess that is piped here can split a character between two chunks.
    const decoders = new WeakMap<Sink, StringDecoder>();

    stream.write = (chunk: string | Uint8Array, ...rest: unknown[]): boolean => {
      const sink = currentSink();
      if (!sink) return writeThrough(chunk, ...rest);

      const decoder = decoders.getOrInsertComputed(sink, () => new StringDecoder());
      sink(name, decoder.write(chunk));

      const callback = rest.at(-1);
      if (typeof callback === "function") process.nextTick(callback, null);
      return true;
    };
  }
}
