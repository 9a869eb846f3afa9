// Follows the size of an element, for drawings that fill it.

import type { RefObject } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";

/** In pixels; 0 until the element is drawn. */
export function useSize(element: RefObject<HTMLElement | null>): { width: number; height: number } {
  const [width, setWidth] = useState(0);
  const [height, setHeight] = useState(0);
  useLayoutEffect(() => {
    const measure = () => {
      setWidth(element.current?.offsetWidth ?? 0);
      setHeight(element.current?.offsetHeight ?? 0);
    };
    const observer = new ResizeObserver(() => requestAnimationFrame(measure));
    if (element.current !== null) observer.observe(element.current);
    measure();
    return () => observer.disconnect();
  }, []);
  return { width, height };
}
