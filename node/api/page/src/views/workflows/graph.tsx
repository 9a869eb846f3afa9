// The steps of a run as a graph, from top to bottom.

import { graphlib, layout } from "@dagrejs/dagre";
import { useMemo } from "preact/hooks";
import type { RunStep } from "../../api/types";
import { toneOf } from "../../parts/widgets";
import { signOf } from "./steps";

/** In pixels. The names have a font of fixed width. */
const HEIGHT = 28;
const LETTER = 7.3;
const MARGIN = 4;

interface Box { x: number; y: number; width: number }
interface Line { path: string; condition: string }

function place(steps: [string, RunStep][]) {
  const graph = new graphlib.Graph();
  graph.setGraph({ nodesep: 12, ranksep: 30, edgesep: 6, marginx: MARGIN, marginy: MARGIN });
  // A step can have the name of a property that every object has, so the library gets numbers.
  const ids = new Map(steps.map(([name], at) => [name, String(at)]));
  steps.forEach(([name], at) => graph.setNode(String(at), { width: (name.length + 4) * LETTER, height: HEIGHT }));
  steps.forEach(([, step], at) => {
    for (const [need, condition] of Object.entries(step.needs)) graph.setEdge(ids.get(need) ?? "", String(at), { condition });
  });
  layout(graph);
  const lines = graph.edges().map((edge): Line => {
    const { points, condition } = graph.edge(edge) as { points: { x: number; y: number }[]; condition: string };
    return { path: `M${points.map(({ x, y }) => `${x} ${y}`).join("L")}`, condition };
  });
  const { width, height } = graph.graph() as { width: number; height: number };
  return { width, height, lines, boxes: steps.map((_, at) => graph.node(String(at)) as Box) };
}

export function Graph({ steps, version, chosen, onChoose }: { steps: [string, RunStep][]; version: string; chosen: string | null; onChoose: (name: string) => void }) {
  const { width, height, lines, boxes } = useMemo(() => place(steps), [version]);
  return (
    <div class="scrolls" tabIndex={0} role="img" aria-label="The graph of the steps. The timeline has them as a list.">
      <svg class="graph" viewBox={`0 0 ${width} ${height}`} style={{ maxWidth: `${width}px`, minWidth: `${width * 0.7}px` }} aria-hidden="true">
        {lines.map(({ path, condition }, at) => <path key={at} d={path} class={condition === "succeeded" ? undefined : "other"}><title>{`needs: ${condition}`}</title></path>)}
        {steps.map(([name, step], at) => {
          const box = boxes[at];
          return box && (
            <g key={name} class={`${toneOf(step.state)}${name === chosen ? " chosen" : ""}`} onClick={() => onChoose(name)}>
              <title>{`${name}: ${step.state}`}</title>
              <rect x={box.x - box.width / 2} y={box.y - HEIGHT / 2} width={box.width} height={HEIGHT} rx="6" />
              <text x={box.x} y={box.y}>{signOf(step.state)} {name}</text>
            </g>
          );
        })}
      </svg>
    </div>
  );
}
