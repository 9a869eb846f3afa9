// The steps of a run or of a workflow as a graph that can be zoomed, moved and turned.

import { useSignal } from "@preact/signals";
import { Maximize, RotateCw, ZoomIn, ZoomOut } from "lucide-preact";
import { useLayoutEffect, useMemo, useRef } from "preact/hooks";
import { IconButton } from "../../parts/icon_button";
import { toneOf } from "../../parts/widgets";
import { BOX_HEIGHT, type Drawing, isBetterSideways, NAME_CHARS, place } from "./layout";
import { useSize } from "./size";
import { type Box, signOf } from "./steps";

const ZOOM_STEP = 1.25;
const ZOOM_MAX = 2.5;
/** A graph that would have to be smaller begins at this size, around the chosen step. */
const ZOOM_READABLE = 0.4;
/** In pixels. */
const SCROLLBAR = 18;

interface Props {
  steps: [string, Box][];
  chosen?: string;
  onChoose?: (name: string) => void;
}

export function Graph({ version, ...props }: Props & { version: string }) {
  const { steps, chosen } = props;
  const frame = useRef<HTMLDivElement>(null);
  const size = useSize(frame);
  const room = size.width - SCROLLBAR;
  const isTurned = useSignal(false);
  const isSideways = isBetterSideways(steps, room) !== isTurned.value;
  const drawing = useMemo(() => place(room > 0 ? steps : [], isSideways), [version, isSideways, room > 0]);

  const wanted = useSignal<number | null>(null);
  const fitting = Math.min(1, room / drawing.width, (size.height - SCROLLBAR) / drawing.height);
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
    <div class="buttons graph-tools">
      <IconButton icon={ZoomOut} label="Zoom out" onClick={() => zoomBy(1 / ZOOM_STEP)} />
      <span class="figure">{Math.round(zoom * 100)}%</span>
      <IconButton icon={ZoomIn} label="Zoom in" onClick={() => zoomBy(ZOOM_STEP)} />
      <IconButton icon={Maximize} label="Fit" onClick={() => (wanted.value = fitting)} />
      <IconButton icon={RotateCw} label="Rotate" onClick={turn} />
    </div>
  );
  return (
    <>
      <div
        ref={frame}
        class="graph-frame"
        tabIndex={0}
        role="group"
        aria-label="Step graph"
        onWheel={wheel}
        onPointerMove={drag}
      >
        {room > 0 && <Picture {...props} drawing={drawing} zoom={zoom} />}
      </div>
      <div class="ends">
        <small class="edge-legend">
          {drawing.edges.some((edge) => edge.condition !== "succeeded") && (
            <>
              <span>after success</span>
              <span class="other">other condition</span>
            </>
          )}
        </small>
        {tools}
      </div>
    </>
  );
}

function shortened(name: string): string {
  return name.length <= NAME_CHARS ? name : `${name.slice(0, NAME_CHARS / 2 - 1)}…${name.slice(-NAME_CHARS / 2)}`;
}

function Picture({ steps, chosen, onChoose, drawing, zoom }: Props & { drawing: Drawing; zoom: number }) {
  const { width, height, boxWidth, centres, edges } = drawing;
  const pointed = useSignal<string | null>(null);
  const lit = pointed.value ?? chosen;
  return (
    <svg class="graph" viewBox={`0 0 ${width} ${height}`} width={width * zoom} height={height * zoom}>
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
      {steps.map(([name, { state, detail }], at) => {
        const centre = centres[at];
        const label = `${name}: ${state ?? detail}`;
        const title = state ? `${signOf(state)} ${shortened(name)}` : shortened(name);
        const asButton = onChoose && {
          role: "button" as const,
          tabindex: 0,
          "aria-pressed": name === chosen,
          onClick: () => onChoose(name),
          onKeyDown: (event: KeyboardEvent) => ["Enter", " "].includes(event.key) && onChoose(name),
        };
        return (
          centre && (
            <g
              key={name}
              role="img"
              {...asButton}
              aria-label={onChoose ? `${title} ${detail} (${label})` : label}
              class={toneOf(state ?? "")}
              onPointerEnter={() => (pointed.value = name)}
              onPointerLeave={() => (pointed.value = null)}
            >
              <title>{label}</title>
              <rect
                x={centre.x - boxWidth / 2}
                y={centre.y - BOX_HEIGHT / 2}
                width={boxWidth}
                height={BOX_HEIGHT}
                rx="6"
              />
              <text x={centre.x} y={centre.y - 7}>
                {`${title} `}
              </text>
              <text x={centre.x} y={centre.y + 9} class="detail">
                {detail}
              </text>
            </g>
          )
        );
      })}
    </svg>
  );
}
