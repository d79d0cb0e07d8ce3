import { useEffect, useRef, type ReactNode } from "react";
import UPlot from "uplot";
import "uplot/dist/uPlot.min.css";
import { formatClock } from "../core/time";

const HEIGHT = 132;
/** A canvas cannot use the style sheet's colours. These suit both themes. */
const AXIS = { stroke: "#7d8796", grid: { stroke: "#8080802b", width: 1 }, ticks: { show: false }, font: "11px Inter" };

export interface Series {
  label: string;
  color: string;
}

interface Props {
  series: readonly Series[];
  /** Times in milliseconds, then the values of each series. A null leaves a gap. */
  data: [number[], ...(number | null)[][]];
  format: (value: number) => string;
}

/** Lines over time. The legend shows the values under the pointer, or else the latest. */
export function Plot({ series, data, format }: Props): ReactNode {
  const parent = useRef<HTMLDivElement>(null);
  const plot = useRef<UPlot>(null);

  useEffect(() => {
    const element = parent.current;
    if (!element) return;
    const legendValue = (self: UPlot, value: number | null, index: number, point: number | null) => {
      const shown = point === null ? self.data[index]?.at(-1) : value;
      return shown == null ? "—" : (index === 0 ? formatClock : format)(shown);
    };
    const options: UPlot.Options = {
      width: element.clientWidth,
      height: HEIGHT,
      ms: 1,
      padding: [8, 24, 0, 0],
      cursor: { y: false, drag: { x: false } },
      scales: { y: { range: (_self, _min, max) => [0, max * 1.15 || 1] } },
      axes: [
        {
          ...AXIS,
          size: 24,
          space: 90,
          incrs: [5, 15, 30, 60, 120, 300].map((s) => s * 1000),
          values: (_self, times) => times.map(formatClock),
        },
        { ...AXIS, size: 56, values: (_self, values) => values.map(format) },
      ],
      series: [
        { label: "Time", value: legendValue },
        ...series.map(({ label, color }) => ({
          label,
          stroke: color,
          fill: `${color}14`,
          width: 1.5,
          points: { show: false },
          value: legendValue,
        })),
      ],
    };
    const created = new UPlot(options, [[], ...series.map(() => [])], element);
    plot.current = created;
    const observer = new ResizeObserver(() => created.setSize({ width: element.clientWidth, height: HEIGHT }));
    observer.observe(element);
    return () => {
      observer.disconnect();
      created.destroy();
    };
  }, [series, format]);

  useEffect(() => plot.current?.setData(data), [data, series, format]);

  return <div className="plot" ref={parent} />;
}
