// Places the boxes and edges of a graph of steps. Pure.
//
// All boxes of a rank fill one band. An edge crosses a band straight, in a lane of its own, and bends only in the gaps between
// the bands. So it never passes behind a box.

import { graphlib, layout } from "@dagrejs/dagre";

/** In pixels. The names have a font of fixed width. */
export const BOX_HEIGHT = 40;
export const NAME_CHARS = 26;
const LETTER = 7.3;
const BOX_WIDTH_MIN = 112;
const BOX_GAP = 12;
const BAND_GAP = 36;
const MARGIN = 12;
const ARROW = 6;

export type Needs = [string, { needs: Record<string, string> }][];
interface Point {
  x: number;
  y: number;
}
export interface Edge {
  from: string;
  to: string;
  condition: string;
  path: string;
}
export interface Drawing {
  width: number;
  height: number;
  boxWidth: number;
  centres: Point[];
  edges: Edge[];
}

function boxWidthOf(steps: Needs): number {
  return Math.max(BOX_WIDTH_MIN, ...steps.map(([name]) => Math.ceil((Math.min(name.length, NAME_CHARS) + 4) * LETTER)));
}

/** Whether the graph fits a width from left to right, or is at least narrower that way. Each step must follow its needs. */
export function isBetterSideways(steps: Needs, room: number): boolean {
  const ranks = new Map<string, number>();
  const sizes: number[] = [];
  for (const [name, { needs }] of steps) {
    const rank = Math.max(-1, ...Object.keys(needs).map((need) => ranks.get(need) ?? 0)) + 1;
    ranks.set(name, rank);
    sizes[rank] = (sizes[rank] ?? 0) + 1;
  }

  const box = boxWidthOf(steps);
  return sizes.length * (box + BAND_GAP) <= Math.max(room, Math.max(...sizes) * (box + BOX_GAP));
}

/** The library always works from top to bottom. A graph that goes sideways is mirrored afterwards. */
export function place(steps: Needs, isSideways: boolean): Drawing {
  const turned = ({ x, y }: Point): Point => (isSideways ? { x: y, y: x } : { x, y });
  const boxWidth = boxWidthOf(steps);
  const box = turned({ x: boxWidth, y: BOX_HEIGHT });

  const graph = new graphlib.Graph();
  graph.setGraph({ nodesep: BOX_GAP, ranksep: BAND_GAP, edgesep: 8 });
  // A step can have the name of a property that every object has, so the library gets numbers.
  const ids = new Map(steps.map(([name], at) => [name, String(at)]));
  for (const id of ids.values()) graph.setNode(id, { width: box.x, height: box.y });
  steps.forEach(([to, step], at) => {
    for (const [from, condition] of Object.entries(step.needs))
      graph.setEdge(ids.get(from) ?? "", String(at), { from, to, condition });
  });
  layout(graph);

  const nodes = steps.map((_, at) => graph.node(String(at)) as Point);
  const bands = new Set(nodes.map(({ y }) => Math.round(y)));
  const routes = graph.edges().map((edge) => {
    const { points, from, to, condition } = graph.edge(edge) as Omit<Edge, "path"> & { points: Point[] };
    const lanes = points.slice(1, -1).filter(({ y }) => bands.has(Math.round(y)));
    return { from, to, condition, stops: [graph.node(edge.v) as Point, ...lanes, graph.node(edge.w) as Point] };
  });

  // The library's own size leaves out the lanes beside the outermost boxes.
  const across = [
    ...nodes.flatMap(({ x }) => [x - box.x / 2, x + box.x / 2]),
    ...routes.flatMap(({ stops }) => stops.map(({ x }) => x)),
  ];
  const left = across.reduce((least, x) => Math.min(least, x), 0);
  const right = across.reduce((most, x) => Math.max(most, x), 0);
  const drawn = ({ x, y }: Point) => turned({ x: x - left + MARGIN, y: y + MARGIN });
  const size = drawn({ x: right + MARGIN, y: Math.max(0, ...bands) + box.y / 2 + MARGIN });

  const edges = routes.map(({ stops, ...edge }) => ({ ...edge, path: pathThrough(stops, box.y, drawn) }));
  return { width: size.x, height: size.y, boxWidth, centres: nodes.map(drawn), edges };
}

function pathThrough(stops: Point[], band: number, drawn: (point: Point) => Point): string {
  const text = (x: number, y: number) => Object.values(drawn({ x, y })).join(" ");
  const parts = stops.map((stop, at) => {
    const before = stops[at - 1];
    if (before === undefined) return `M${text(stop.x, stop.y + band / 2)}`;

    const middle = (before.y + stop.y) / 2;
    const entry = stop.y - band / 2;
    const end = at === stops.length - 1 ? entry : entry + band;
    return `C${text(before.x, middle)} ${text(stop.x, middle - ARROW)} ${text(stop.x, entry - ARROW)}L${text(stop.x, end)}`;
  });
  return parts.join("");
}
