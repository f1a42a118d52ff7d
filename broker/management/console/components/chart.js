// A line chart over time, with a legend that gives the figures as text.

import { clockTime, compact } from "../lib/format.js";
import { extend } from "../lib/series.js";
import { useStore } from "../lib/store.js";
import { dark } from "../lib/theme.js";
import { html, uPlot, useLayoutEffect, useRef, useState } from "../lib/vendor.js";
import { Card } from "./page.js";

/** @import { Point } from "../lib/series.js" */

/** @typedef {{ms: number, label: string}} Mark A vertical line. */

const HEIGHT = 170;
const MIN_SPAN_MS = 60_000;
/** Lines differ in pattern as well as in colour, so that equal values do not hide each other. */
const DASHES = [[], [6, 4], [2, 4]];

/** @type {(first?: number, last?: number) => [number, number]} */
const timeRange = (first = Date.now(), last = first) => [Math.min(first, last - MIN_SPAN_MS), last];

/**
 * @param {HTMLElement} element
 * @param {number} lines
 * @param {{marks: () => Mark[], onCursor: (ms: number | null) => void}} hooks
 * @returns {import("uplot").Options}
 */
function options(element, lines, { marks, onCursor }) {
  const style = getComputedStyle(element);
  /** @param {string} name */
  const color = (name) => style.getPropertyValue(`--${name}`).trim();
  const axis = { stroke: color("muted"), font: `11px ${style.fontFamily}`, ticks: { show: false } };
  /** @param {import("uplot")} plot */
  function drawMarks(plot) {
    plot.ctx.fillStyle = color("muted");
    plot.ctx.font = `${11 * devicePixelRatio}px ${style.fontFamily}`;
    plot.ctx.textAlign = "center";
    plot.ctx.textBaseline = "bottom";
    let labelled = Infinity;
    for (const { ms, label } of marks()) {
      const x = plot.valToPos(ms, "x", true);
      const { left, top, width, height } = plot.bbox;
      if (x < left || x > left + width) continue;
      plot.ctx.fillRect(x, top, devicePixelRatio, height);
      if (Math.abs(x - labelled) < plot.ctx.measureText(label).width * 1.2) continue;
      plot.ctx.fillText(label, x, top);
      labelled = x;
    }
  }
  return {
    width: element.clientWidth,
    height: HEIGHT,
    ms: 1,
    padding: [16, 28, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false } },
    scales: {
      x: { range: ({ data: [times] }) => timeRange(times[0], times[times.length - 1]) },
      y: { range: (_plot, _min, max) => [0, Math.max(max * 1.15, 4)] },
    },
    axes: [
      { ...axis, size: 26, space: 90, grid: { show: false }, values: (_plot, ticks) => ticks.map(clockTime) },
      { ...axis, size: 50, grid: { stroke: color("line"), width: 1 }, values: (_plot, ticks) => ticks.map(compact) },
    ],
    series: [
      {},
      ...DASHES.slice(0, lines).map((dash, index) => ({
        stroke: color(`series-${index}`),
        fill: index === 0 ? `${color("series-0")}1c` : undefined,
        width: 2,
        dash: dash.map((length) => length * devicePixelRatio),
        points: { show: false },
      })),
    ],
    hooks: {
      draw: [drawMarks],
      setCursor: [({ cursor, data }) => onCursor(typeof cursor.idx === "number" ? data[0][cursor.idx] : null)],
    },
  };
}

/**
 * Each line's `points` are added to those it had before, unless they are `complete`.
 * @param {{title: string, lines: {label: string, now?: number, points: Point[]}[],
 *   format: (value?: number | null) => string, marks?: Mark[], complete?: boolean}} props
 */
export function Chart({ title, lines, format, marks = [], complete = false }) {
  const container = useRef(/** @type {HTMLElement | null} */ (null));
  const plot = useRef(/** @type {import("uplot") | null} */ (null));
  const shown = useRef({ marks, history: /** @type {Point[][]} */ ([]) });
  const [cursor, setCursor] = useState(/** @type {number | null} */ (null));
  const isDark = useStore(dark);

  useLayoutEffect(() => {
    const element = container.current;
    if (!element) return;
    const hooks = { marks: () => shown.current.marks, onCursor: setCursor };
    const chart = new uPlot(options(element, lines.length, hooks), [[], ...lines.map(() => [])], element);
    const observer = new ResizeObserver(() => chart.setSize({ width: element.clientWidth, height: HEIGHT }));
    observer.observe(element);
    plot.current = chart;
    return () => {
      observer.disconnect();
      chart.destroy();
    };
  }, [isDark]);

  // Every answer of the API renders the page again, and drawing costs far more than this comparison.
  const drawn = JSON.stringify([lines.map(({ points }) => points), marks]);
  useLayoutEffect(() => {
    const history = lines.map(({ points }, index) =>
      complete ? points : extend(shown.current.history[index] ?? [], points),
    );
    shown.current = { marks, history };
    plot.current?.setData(uPlot.join(history.map((line) => [line.map(([ms]) => ms), line.map(([, value]) => value)])));
  }, [drawn, isDark]);

  const legend = lines.map(({ label, now }, index) => {
    const value = cursor === null ? now : shown.current.history[index].find(([ms]) => ms === cursor)?.[1];
    return html`<div class="series-${index}"><dt>${label}</dt><dd>${format(value)}</dd></div>`;
  });
  return html`<${Card} title=${title}
    actions=${cursor !== null && html`<span class="muted">${clockTime(cursor)}</span>`}>
    <dl class="legend">${legend}</dl>
    <div class="chart" ref=${container} aria-hidden="true"></div>
  <//>`;
}
