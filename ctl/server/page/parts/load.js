// Curves of CPU load.
import { useEffect, useRef, useState } from "preact/hooks";
import { percent } from "../format.js";
import { useResource } from "../hooks.js";
import { html } from "../html.js";
import { Card, loaded } from "./basics.js";

/** @type {[string, number][]} */
const PERIODS = [["10 min", 600], ["Hour", 3_600], ["Day", 86_400], ["Week", 604_800]];
const REFRESH_MS = 5_000;
const HEIGHT = 190;
/** The least top of the scale, so that an idle guest's noise does not look like load. */
const MIN_SCALE_PERCENT = 10;

/** @param {{ address: string, title: string, showsWaiting?: boolean }} props */
export function LoadCard({ address, title, showsWaiting = false }) {
  const [seconds, setSeconds] = useState(PERIODS[0][1]);
  /** @type {import("../hooks.js").Resource<Api<"LoadCurve">>} */
  const curve = useResource(`${address}?seconds=${seconds}`, { everyMs: Math.max(REFRESH_MS, seconds) });
  const tools = html`<div class="segments" role="group" aria-label="Period">
    ${PERIODS.map(([label, period]) => html`<button type="button" aria-pressed=${period === seconds}
      onClick=${() => setSeconds(period)}>${label}</button>`)}
  </div>`;
  return html`<${Card} title=${title} tools=${tools}>
    <div class="chart">
      ${loaded(curve, (data) =>
        data.used_percent.some((it) => it !== null)
          ? html`<${Chart} curve=${data} showsWaiting=${showsWaiting} />`
          : html`<p class="muted loading">Nothing was measured in this period.</p>`,
      )}
    </div>
  <//>`;
}

/** @param {{ curve: Api<"LoadCurve">, showsWaiting: boolean }} props */
function Chart({ curve, showsWaiting }) {
  const element = useRef(/** @type {HTMLDivElement | null} */ (null));
  const [plot, setPlot] = useState(/** @type {import("uplot") | null} */ (null));
  useEffect(() => {
    const target = /** @type {HTMLDivElement} */ (element.current);
    const made = import("uplot").then(({ default: Plot }) => new Plot(options(target, showsWaiting), [[]], target));
    const resizer = new ResizeObserver(async () => (await made).setSize({ width: target.clientWidth, height: HEIGHT }));
    resizer.observe(target);
    made.then(setPlot);
    return () => {
      resizer.disconnect();
      made.then((it) => it.destroy());
    };
  }, [showsWaiting]);
  const theme = document.documentElement.dataset.theme;
  useEffect(() => {
    const times = curve.used_percent.map((_, index) => curve.start_unix_s + index * curve.step_s);
    plot?.setData([times, curve.used_percent, ...(showsWaiting ? [curve.waited_percent] : [])]);
  }, [plot, curve, showsWaiting, theme]);
  const peak = Math.max(...curve.used_percent.map((it) => it ?? 0));
  return html`<div ref=${element} role="img" aria-label="CPU use over time, at most ${percent(peak)}" />`;
}

/**
 * @param {HTMLElement} target
 * @param {boolean} showsWaiting
 * @returns {import("uplot").Options}
 */
function options(target, showsWaiting) {
  const colour = (/** @type {string} */ name) => () => getComputedStyle(target).getPropertyValue(name);
  const value = (/** @type {unknown} */ _, /** @type {number | null} */ it) => percent(it);
  const line = { stroke: colour("--line"), width: 1 };
  const font = `12px ${getComputedStyle(target).fontFamily}`;
  const axis = { stroke: colour("--muted"), font, ticks: { show: false } };
  const used = { label: "Used", stroke: colour("--ember"), fill: colour("--ember-wash"), width: 2, value };
  const waited = { label: "Waited for a core", stroke: colour("--busy"), width: 2, dash: [5, 3], value };
  return {
    width: target.clientWidth,
    height: HEIGHT,
    cursor: { y: false, drag: { x: false } },
    scales: { y: { range: (_, __, max) => [0, Math.max(MIN_SCALE_PERCENT, max * 1.1)] } },
    series: [{}, used, ...(showsWaiting ? [waited] : [])],
    axes: [
      { ...axis, grid: { show: false }, size: 28, space: 80, values: (_, times) => timeLabels(times) },
      { ...axis, grid: line, size: 52, values: (_, marks) => marks.map((it) => `${it} %`) },
    ],
  };
}

/** @param {number[]} times In seconds since 1970, evenly spaced. */
function timeLabels(times) {
  const isDaily = times[1] - times[0] >= 20 * 3_600;
  const format = new Intl.DateTimeFormat(undefined, isDaily ? { weekday: "short" } : { timeStyle: "short" });
  return times.map((it) => format.format(it * 1_000));
}
