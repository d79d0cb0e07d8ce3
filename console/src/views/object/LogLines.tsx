import { useVirtualizer } from "@tanstack/react-virtual";
import { ArrowDown } from "lucide-react";
import { useCallback, useLayoutEffect, useRef, useState, type ReactNode } from "react";
import type { LogLine } from "../../core/log";
import { Button } from "../../ui/Button";

const LINE_HEIGHT = 19;

/** Wrapped log lines. The view follows the end until the user scrolls up; then it holds still. */
export function LogLines({ lines: latest, showTimes }: { lines: LogLine[]; showTimes: boolean }): ReactNode {
  const scroller = useRef<HTMLDivElement>(null);
  const lastTop = useRef(0);
  const [held, setHeld] = useState<LogLine[]>();
  const lines = held ?? latest;
  const virtualizer = useVirtualizer({
    count: lines.length,
    getScrollElement: () => scroller.current,
    estimateSize: () => LINE_HEIGHT,
    getItemKey: useCallback((index: number) => lines[index]?.id ?? index, [lines]),
    overscan: 20,
    paddingStart: 8,
    paddingEnd: 8,
  });
  const height = virtualizer.getTotalSize();
  useLayoutEffect(() => {
    if (!held) scroller.current?.scrollTo({ top: height });
  }, [held, height, lines]);

  const onScroll = ({ scrollTop, scrollHeight, clientHeight }: HTMLElement) => {
    const isAtEnd = scrollHeight - scrollTop - clientHeight < LINE_HEIGHT;
    if (isAtEnd) setHeld(undefined);
    else if (scrollTop < lastTop.current) setHeld(lines);
    lastTop.current = scrollTop;
  };

  return (
    <>
      <div
        className="log"
        role="log"
        aria-label="Log"
        aria-live="off"
        tabIndex={0}
        ref={scroller}
        onScroll={({ currentTarget }) => onScroll(currentTarget)}
      >
        <div style={{ height }}>
          {virtualizer.getVirtualItems().map(({ index, key, start }) => (
            <div key={key} data-index={index} ref={virtualizer.measureElement} style={{ top: start }}>
              {showTimes && <time className="faint">{lines[index]?.time.replace(/(\.\d{3})\d+/, "$1")} </time>}
              {lines[index]?.text}
            </div>
          ))}
        </div>
      </div>
      {held && (
        <div className="log-resume">
          <Button icon={ArrowDown} variant="primary" onClick={() => setHeld(undefined)}>
            Follow
          </Button>
        </div>
      )}
    </>
  );
}
