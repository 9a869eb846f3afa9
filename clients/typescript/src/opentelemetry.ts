import { context, propagation, ROOT_CONTEXT, SpanKind, SpanStatusCode, trace } from "@opentelemetry/api";
import type { Attributes, Span } from "@opentelemetry/api";
import { Postpone } from "./errors.ts";
import type { Middleware } from "./execution.ts";

/** Creates a span for each submission, and a child span for each attempt. The trace travels in the job's metadata. */
export function openTelemetry(): Middleware {
  const tracer = trace.getTracer("relais-jobs");

  return {
    submit(job) {
      const attributes = messaging("submit", "send", job.queue ?? "default");
      const span = tracer.startSpan(`submit ${job.name ?? "job"}`, { kind: SpanKind.PRODUCER, attributes });

      const metadata = { ...(job.metadata as object | undefined) };
      propagation.inject(trace.setSpan(context.active(), span), metadata);
      if (Object.keys(metadata).length > 0) job.metadata = metadata;

      return (error) => {
        if (error !== undefined) record(span, error);
        span.end();
      };
    },

    run(job, next) {
      // Metadata can hold any JSON, but propagators expect text.
      const headers = Object.fromEntries(Object.entries(job.metadata).filter(([, value]) => typeof value === "string"));
      const parent = propagation.extract(ROOT_CONTEXT, headers);
      const own = { "messaging.message.id": job.id, "relais.retries": job.retries };
      const options = { kind: SpanKind.CONSUMER, attributes: { ...messaging("run", "process", job.queue), ...own } };

      return tracer.startActiveSpan(`run ${job.task}`, options, parent, async (span) => {
        try {
          await next();
        } catch (error) {
          if (error instanceof Postpone) span.addEvent("postponed");
          else record(span, error);
          throw error;
        } finally {
          span.end();
        }
      });
    },
  };
}

function messaging(name: string, type: string, queue: string): Attributes {
  return {
    "messaging.system": "relais",
    "messaging.operation.name": name,
    "messaging.operation.type": type,
    "messaging.destination.name": queue,
  };
}

function record(span: Span, thrown: unknown): void {
  const error = Error.isError(thrown) ? thrown : new Error(String(thrown));
  span.recordException(error);
  span.setAttribute("error.type", error.name);
  span.setStatus({ code: SpanStatusCode.ERROR, message: error.name });
}
