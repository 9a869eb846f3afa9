import { propagation, trace } from "@opentelemetry/api";
import { W3CTraceContextPropagator } from "@opentelemetry/core";
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";
import { Relais } from "../../src/index.ts";
import { openTelemetry } from "../../src/opentelemetry.ts";

export const exporter = new InMemorySpanExporter();
trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }));
propagation.setGlobalPropagator(new W3CTraceContextPropagator());

const relais = new Relais({ retryFor: "2m" }).use(openTelemetry());

/** The first attempt fails, so that the second can return its span. */
export const traced = relais.task("traced", { retries: 1, backoff: { delay: "1ms" } }, (_: number, { retries }) => {
  if (retries === 0) throw new RangeError("first attempt");
  const { name, parentSpanContext, attributes } = exporter.getFinishedSpans().at(-1)!;
  return { name, parent: parentSpanContext?.spanId, errorType: attributes["error.type"] };
});
