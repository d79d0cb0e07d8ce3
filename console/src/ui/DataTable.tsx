/** A sortable table that renders only its visible rows. Arrow keys move between rows. */
import { useVirtualizer } from "@tanstack/react-virtual";
import { ArrowDown, ArrowUp } from "lucide-react";
import { memo, useCallback, useMemo, useRef, type KeyboardEvent, type ReactNode } from "react";
import { ErrorBoundary } from "react-error-boundary";
import { sortRows, type Sort, type SortValue } from "../core/rows";
import { None } from "./Badge";

const ROW_HEIGHT = 36;
/** Columns are sized by this many rows, so that the cost does not grow with the list. */
const SAMPLE_SIZE = 200;
const CHARACTER_WIDTH = 7.2;
const CELL_PADDING = 28;

export interface Column<T> {
  name: string;
  /** For sorting, searching and sizing, and for display unless there is `render`. */
  value: (row: T) => SortValue;
  render?: (row: T) => ReactNode;
  /** In pixels. By default it follows the length of the values. */
  width?: number;
  /** How far a long column may shrink. */
  minWidth?: number;
  description?: string;
}

interface Props<T> {
  label: string;
  rows: T[];
  columns: Column<T>[];
  sort: Sort | undefined;
  onSort: (sort: Sort) => void;
}

function gridTemplate<T>(rows: T[], columns: Column<T>[]): { gridTemplateColumns: string; minWidth: number } {
  const step = Math.ceil(rows.length / SAMPLE_SIZE);
  const sample = rows.filter((_, index) => index % step === 0);
  const tracks = columns.map(({ name, value, width, minWidth = 130 }) => {
    if (width) return { least: width, wanted: width };
    const lengths = sample.map((row) => String(value(row) ?? "").length);
    // In steps, so that columns do not jitter while rows change.
    const length = Math.ceil(Math.min(Math.max(name.length, ...lengths), 80) / 4) * 4;
    const wanted = length * CHARACTER_WIDTH + CELL_PADDING;
    return { least: Math.min(wanted, minWidth), wanted };
  });
  return {
    gridTemplateColumns: tracks.map(({ least, wanted }) => `minmax(${least}px, ${wanted}fr)`).join(" "),
    minWidth: tracks.reduce((total, { least }) => total + least, 0),
  };
}

function Cell<T>({ row, column }: { row: T; column: Column<T> }): ReactNode {
  if (column.render) return column.render(row);
  const text = String(column.value(row) ?? "");
  return text === "" || text === "<none>" ? <None /> : <span title={text}>{text}</span>;
}

function Cells<T extends { key: string }>({ row, columns }: { row: T; columns: Column<T>[] }): ReactNode {
  return (
    <ErrorBoundary resetKeys={[row]} fallback={<div role="cell">{row.key} (malformed)</div>}>
      {columns.map((column, position) => (
        <div key={position} role="cell">
          <Cell row={row} column={column} />
        </div>
      ))}
    </ErrorBoundary>
  );
}

/** Scrolling renders only the rows that come into view. */
const MemoCells = memo(Cells) as typeof Cells;

export function DataTable<T extends { key: string }>({ label, rows, columns, sort, onSort }: Props<T>): ReactNode {
  const scroller = useRef<HTMLDivElement>(null);
  const sortValue = columns.find(({ name }) => name === sort?.column)?.value;
  const descending = sort?.descending;
  const sorted = useMemo(
    () => sortRows(rows, sortValue ?? ((row) => row.key), sortValue && descending),
    [rows, sortValue, descending],
  );
  const { gridTemplateColumns, minWidth } = useMemo(() => gridTemplate(sorted, columns), [sorted, columns]);
  const virtualizer = useVirtualizer({
    count: sorted.length,
    getScrollElement: () => scroller.current,
    estimateSize: useCallback(() => ROW_HEIGHT, []),
    overscan: 8,
    paddingStart: ROW_HEIGHT,
    scrollPaddingStart: ROW_HEIGHT,
  });

  const onKeyDown = (event: KeyboardEvent) => {
    const current = Number((event.target as HTMLElement).closest<HTMLElement>("[data-index]")?.dataset.index ?? -1);
    const targets: Record<string, number> = {
      ArrowDown: current + 1,
      ArrowUp: current - 1,
      Home: 0,
      End: sorted.length - 1,
    };
    const index = targets[event.key];
    if (index === undefined || index < 0 || index >= sorted.length) return;
    event.preventDefault();
    virtualizer.scrollToIndex(index);
    const focus = (frames: number) => {
      const row = scroller.current?.querySelector<HTMLElement>(`[data-index="${index}"]`);
      if (row) (row.querySelector("a") ?? row).focus({ preventScroll: true });
      else if (frames > 0) requestAnimationFrame(() => focus(frames - 1));
    };
    focus(10);
  };

  return (
    <div className="data-table" ref={scroller} onKeyDown={onKeyDown}>
      <div
        role="table"
        aria-label={label}
        aria-rowcount={sorted.length + 1}
        style={{ height: virtualizer.getTotalSize(), minWidth }}
      >
        <div role="row" className="head" aria-rowindex={1} style={{ gridTemplateColumns }}>
          {columns.map(({ name, description }, index) => {
            const isSorted = sort?.column === name;
            const Arrow = descending ? ArrowDown : ArrowUp;
            return (
              <div
                key={index}
                role="columnheader"
                aria-sort={isSorted ? (descending ? "descending" : "ascending") : undefined}
              >
                <button
                  type="button"
                  title={description}
                  onClick={() => onSort({ column: name, descending: isSorted && !descending })}
                >
                  {name}
                  {isSorted && <Arrow size={12} aria-hidden />}
                </button>
              </div>
            );
          })}
        </div>
        {virtualizer.getVirtualItems().map(({ index, start }) => {
          const row = sorted[index];
          if (!row) return null;
          return (
            <div
              key={row.key}
              role="row"
              tabIndex={-1}
              aria-rowindex={index + 2}
              data-index={index}
              style={{ gridTemplateColumns, top: start }}
            >
              <MemoCells row={row} columns={columns} />
            </div>
          );
        })}
      </div>
    </div>
  );
}
