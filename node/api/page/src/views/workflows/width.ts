// Follows the width of an element, for drawings that fill it.

import type { RefObject } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";

/** In pixels; 0 until the element is drawn. */
export function useWidth(element: RefObject<HTMLElement | null>): number {
  const [width, setWidth] = useState(0);
  useLayoutEffect(() => {
    const observer = new ResizeObserver(() => requestAnimationFrame(() => setWidth(element.current?.offsetWidth ?? 0)));
    if (element.current !== null) observer.observe(element.current);
    setWidth(element.current?.offsetWidth ?? 0);
    return () => observer.disconnect();
  }, []);
  return width;
}
