// @ts-check
// A time series chart. To keep it steady, the y-axis grows immediately but shrinks only after a large drop.

/**
 * @typedef {object} Line
 * @property {string} label
 * @property {string} colour the name of a variable in style.css
 */

/**
 * @typedef {object} Plot
 * @property {Line[]} lines
 * @property {number[]} times seconds since the Unix epoch, oldest first
 * @property {(number | null)[][]} values one array per line
 * @property {number} range seconds
 * @property {(value: number | null | undefined) => string} format
 * @property {number} [interval] seconds; if set, the values count the events in the interval that starts at each time. They are drawn as
 *   stacked bars, and the legend shows their totals
 */

/** @typedef {import("../vendor/uplot/uPlot.js")} UPlot */
/** @typedef {import("../vendor/uplot/uPlot.js").Options} UPlotOptions */

const HEIGHT = 170;
const DAY_S = 86_400;

/** Rounds up to a convenient axis maximum. @param {number} value */
export function round(value) {
  if (value <= 5) return 5;
  const unit = 10 ** Math.floor(Math.log10(value));
  return ([1, 1.5, 2, 3, 4, 5, 6, 8, 10].find((step) => step * unit >= value) ?? 10) * unit;
}

/** @param {(number | null | undefined)[]} values */
const sum = (values) => values.reduce((/** @type {number} */ total, value) => total + (value ?? 0), 0);

/** Returns the series to draw. A stack is drawn from its top, and each lower bar covers part of the previous one.
 * @param {Plot} plot */
function seriesData({ times, values, interval }) {
  if (!interval) return [times, ...values];
  const tops = values.map((line, number) => line.map((value, at) => (value ? sum(values.slice(number).map((lower) => lower[at])) : null)));
  return [times.map((time) => time + interval / 2), ...tops];
}

class WarrenPlot extends HTMLElement {
  /** @type {Plot | undefined} */ #plot;
  /** @type {UPlot | undefined} */ #chart;
  /** @type {string} */ #chartShape = "";
  #top = 5;
  #canvas = document.createElement("div");
  #legend = document.createElement("ul");
  #sizes = new ResizeObserver(() => this.#resize());
  #theme = matchMedia("(prefers-color-scheme: dark)");
  #redraw = () => {
    this.#chartShape = "";
    this.#draw();
  };

  connectedCallback() {
    this.#canvas.className = "canvas";
    this.append(this.#legend, this.#canvas);
    this.#sizes.observe(this);
    this.#theme.addEventListener("change", this.#redraw);
    document.addEventListener("theme", this.#redraw);
    this.#draw();
  }

  disconnectedCallback() {
    this.#sizes.disconnect();
    this.#theme.removeEventListener("change", this.#redraw);
    document.removeEventListener("theme", this.#redraw);
    this.#chart?.destroy();
    this.#chart = undefined;
    this.#chartShape = "";
    this.replaceChildren();
  }

  /** @param {Plot} plot */
  set plot(plot) {
    this.#plot = plot;
    if (this.isConnected) this.#draw();
  }

  #resize() {
    const width = this.clientWidth;
    if (this.#chart && width > 0 && width !== this.#chart.width) this.#chart.setSize({ width, height: HEIGHT });
    else if (!this.#chart) this.#draw();
  }

  #draw() {
    const plot = this.#plot;
    if (!plot || this.clientWidth === 0) return;
    const shape = plot.lines.map((line) => line.label).join();
    const data = /** @type {any} */ (seriesData(plot));
    const top = Math.max(0, ...data.slice(1).flat().map((/** @type {number | null} */ value) => value ?? 0));
    if (top > this.#top || top < this.#top * 0.35 || shape !== this.#chartShape) this.#top = round(top * 1.1);
    if (this.#chart && shape === this.#chartShape) {
      this.#chart.setData(data);
    } else {
      this.#chart?.destroy();
      const uPlot = /** @type {new (options: UPlotOptions, data: any, into: HTMLElement) => UPlot} */ (/** @type {any} */ (globalThis).uPlot);
      this.#chart = new uPlot(this.#options(plot), data, this.#canvas);
      this.#chartShape = shape;
    }
    this.#renderLegend(null);
  }

  /** @param {Plot} plot
   * @returns {UPlotOptions} */
  #options(plot) {
    const style = getComputedStyle(this);
    const colour = (/** @type {string} */ name) => style.getPropertyValue(`--${name}`).trim();
    const axis = { stroke: colour("muted"), font: `11px ${style.fontFamily}`, ticks: { show: false } };
    const grid = { stroke: colour("line"), width: 1 };
    return {
      width: this.clientWidth,
      height: HEIGHT,
      legend: { show: false },
      padding: [8, 26, 0, 0],
      cursor: { y: false, drag: { x: false, y: false }, points: { size: 6 } },
      scales: {
        x: { range: () => this.#times() },
        y: { range: () => [0, this.#top] },
      },
      axes: [
        { ...axis, grid: { show: false }, space: 70, size: 24, values: (_, times) => times.map((time) => this.#formatTime(time)) },
        { ...axis, grid, space: 45, size: 52, values: (_, values) => values.map((value) => (this.#plot ?? plot).format(value)) },
      ],
      series: [
        {},
        ...plot.lines.map((line, index) => ({
          label: line.label,
          stroke: colour(line.colour),
          width: 1.75,
          fill: index === 0 ? `${colour(line.colour)}1f` : undefined,
          points: { show: false },
          ...(plot.interval ? { width: 0, fill: colour(line.colour), paths: /** @type {any} */ (globalThis).uPlot.paths.bars({ size: [0.8] }) } : {}),
        })),
      ],
      hooks: { setCursor: [(chart) => this.#renderLegend(chart.cursor.idx ?? null)] },
    };
  }

  /** @returns {[number, number]} */
  #times() {
    const { times = [], range = 60, interval = 0 } = this.#plot ?? {};
    const last = (times[times.length - 1] ?? Date.now() / 1000) + interval;
    return [last - range, last];
  }

  /** @param {number} time */
  #formatTime(time) {
    if ((this.#plot?.range ?? 0) > DAY_S) {
      const date = new Date(time * 1000);
      if (date.getHours() === 0 && date.getMinutes() === 0) return date.toLocaleDateString("en-GB", { day: "numeric", month: "short" });
    }
    const isShort = (this.#plot?.range ?? 0) <= 600;
    return new Date(time * 1000).toLocaleTimeString("en-GB", isShort ? {} : { hour: "2-digit", minute: "2-digit" });
  }

  /** Renders the legend with the latest values or the totals, or with the values under the cursor.
   * @param {number | null} index */
  #renderLegend(index) {
    const plot = this.#plot;
    if (!plot) return;
    const at = index ?? plot.times.length - 1;
    const items = plot.lines.map((line, number) => {
      const [item, name, value] = [document.createElement("li"), document.createElement("span"), document.createElement("b")];
      item.className = `line-${line.colour}`;
      name.textContent = line.label;
      value.textContent = plot.format(plot.interval && index === null ? sum(plot.values[number] ?? []) : plot.values[number]?.[at]);
      item.append(name, value);
      return item;
    });
    const time = document.createElement("li");
    time.className = "at";
    time.textContent = index === null || plot.times[at] === undefined ? "" : new Date(plot.times[at] * 1000)[plot.range > DAY_S ? "toLocaleString" : "toLocaleTimeString"]("en-GB");
    this.#legend.replaceChildren(...items, time);
  }
}

customElements.define("warren-plot", WarrenPlot);
