// The steps of a run as a graph that can be zoomed, moved and turned.

import { useSignal } from "@preact/signals";
import { useLayoutEffect, useMemo, useRef } from "preact/hooks";
import type { RunStep } from "../../api/types";
import { span } from "../../format";
import { Panel, toneOf } from "../../parts/widgets";
import { BOX_HEIGHT, type Drawing, isBetterSideways, NAME_CHARS, place } from "./layout";
import { signOf, stateOf } from "./steps";
import { useWidth } from "./width";

const ZOOM_STEP = 1.25;
const ZOOM_MAX = 2.5;
/** A graph that would have to be smaller begins at this size, around the chosen step. */
const ZOOM_READABLE = 0.7;
/** In pixels. */
const HEIGHT_MAX = 900;
const SCROLLBAR = 18;

interface Props {
  steps: [string, RunStep][];
  chosen: string | null;
  onChoose: (name: string) => void;
}

export function Graph({ version, ...props }: Props & { version: string }) {
  const { steps, chosen } = props;
  const frame = useRef<HTMLDivElement>(null);
  const room = useWidth(frame) - SCROLLBAR;
  const isTurned = useSignal(false);
  const isSideways = isBetterSideways(steps, room) !== isTurned.value;
  const drawing = useMemo(() => place(room > 0 ? steps : [], isSideways), [version, isSideways, room > 0]);

  const wanted = useSignal<number | null>(null);
  const fitting = Math.min(1, room / drawing.width, HEIGHT_MAX / drawing.height);
  const zoom = wanted.value ?? Math.max(fitting, ZOOM_READABLE);

  // The point of the drawing that stays in the middle while the zoom changes.
  const middle = useMemo(
    () => ({
      x: 0,
      y: 0,
      ...drawing.centres[
        Math.max(
          0,
          steps.findIndex(([name]) => name === chosen),
        )
      ],
    }),
    [drawing],
  );
  useLayoutEffect(() => {
    const view = frame.current;
    view?.scrollTo(middle.x * zoom - view.clientWidth / 2, middle.y * zoom - view.clientHeight / 2);
  }, [zoom, drawing]);

  const zoomBy = (factor: number) => {
    const view = frame.current;
    if (view === null) return;
    middle.x = (view.scrollLeft + Math.min(view.clientWidth, drawing.width * zoom) / 2) / zoom;
    middle.y = (view.scrollTop + view.clientHeight / 2) / zoom;
    wanted.value = Math.min(ZOOM_MAX, Math.max(Math.min(fitting, ZOOM_READABLE), zoom * factor));
  };
  const wheel = (event: WheelEvent) => {
    if (!event.ctrlKey && !event.metaKey) return;
    event.preventDefault();
    zoomBy(ZOOM_STEP ** (-event.deltaY / 100));
  };
  const drag = (event: PointerEvent) => {
    if (event.pointerType === "mouse" && event.buttons === 1)
      frame.current?.scrollBy(-event.movementX, -event.movementY);
  };
  const turn = () => {
    isTurned.value = !isTurned.value;
    wanted.value = null;
  };

  const tools = (
    <div class="buttons">
      <button type="button" aria-label="Zoom out" onClick={() => zoomBy(1 / ZOOM_STEP)}>
        −
      </button>
      <span class="figure">{Math.round(zoom * 100)} %</span>
      <button type="button" aria-label="Zoom in" onClick={() => zoomBy(ZOOM_STEP)}>
        +
      </button>
      <button type="button" onClick={() => (wanted.value = fitting)}>
        Fit
      </button>
      <button type="button" onClick={turn}>
        Turn
      </button>
    </div>
  );
  return (
    <Panel title="Graph" id="graph" side={tools}>
      <div
        ref={frame}
        class="graph-frame"
        style={{ maxHeight: `${HEIGHT_MAX + SCROLLBAR}px` }}
        tabIndex={0}
        role="img"
        aria-label="The graph of the steps. The timeline has them as a list."
        onWheel={wheel}
        onPointerMove={drag}
      >
        <Picture {...props} drawing={drawing} zoom={zoom} />
      </div>
      <p class="note">{zoom > fitting && "Drag to see the rest. "}A dashed edge has another condition than success.</p>
    </Panel>
  );
}

function shortened(name: string): string {
  return name.length <= NAME_CHARS ? name : `${name.slice(0, NAME_CHARS / 2 - 1)}…${name.slice(-NAME_CHARS / 2)}`;
}

function detailOf(step: RunStep): string {
  if (step.duration_ms === null) return stateOf(step);
  const items = step.items && `${step.items.succeeded}/${step.items.total}`;
  return [span(step.duration_ms), items, step.attempts > 1 && `↻${step.attempts}`].filter(Boolean).join(" ");
}

function Picture({ steps, chosen, onChoose, drawing, zoom }: Props & { drawing: Drawing; zoom: number }) {
  const { width, height, boxWidth, centres, edges } = drawing;
  const pointed = useSignal<string | null>(null);
  const lit = pointed.value ?? chosen;
  return (
    <svg
      class="graph"
      viewBox={`0 0 ${width} ${height}`}
      width={width * zoom}
      height={height * zoom}
      aria-hidden="true"
    >
      <marker id="arrow" markerUnits="userSpaceOnUse" markerWidth="6" markerHeight="8" refX="6" refY="4" orient="auto">
        <polygon points="0 0 6 4 0 8" />
      </marker>
      {edges.map(({ from, to, path, condition }, at) => (
        <path
          key={at}
          d={path}
          marker-end="url(#arrow)"
          class={`${condition === "succeeded" ? "" : "other"}${from === lit || to === lit ? " lit" : ""}`}
        >
          <title>{`${to} needs ${from}: ${condition}`}</title>
        </path>
      ))}
      {steps.map(([name, step], at) => {
        const centre = centres[at];
        const state = stateOf(step);
        return (
          centre && (
            <g
              key={name}
              class={`${toneOf(state)}${name === chosen ? " chosen" : ""}`}
              onClick={() => onChoose(name)}
              onPointerEnter={() => (pointed.value = name)}
              onPointerLeave={() => (pointed.value = null)}
            >
              <title>{`${name}: ${state}`}</title>
              <rect
                x={centre.x - boxWidth / 2}
                y={centre.y - BOX_HEIGHT / 2}
                width={boxWidth}
                height={BOX_HEIGHT}
                rx="6"
              />
              <text x={centre.x} y={centre.y - 7}>
                {signOf(state)} {shortened(name)}
              </text>
              <text x={centre.x} y={centre.y + 9} class="detail">
                {detailOf(step)}
              </text>
            </g>
          )
        );
      })}
    </svg>
  );
}
