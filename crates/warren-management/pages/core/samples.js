// @ts-check
// Time series for charts: history from the server, followed by live updates.

import { get } from "./api.js";

/**
 * @typedef {object} Field
 * @property {string} name as in the HTTP API
 * @property {string} label
 * @property {string} colour
 */

/** The selectable time ranges, in seconds. */
export const RANGES = /** @type {[label: string, seconds: number][]} */ ([
  ["1 min", 60],
  ["10 min", 600],
  ["1 h", 3_600],
  ["8 h", 28_800],
  ["1 day", 86_400],
]);

const POINTS = 120;

/** Finds the object that contains a field. Queues have their counts at the top level, and the overview nests them.
 * @param {any} document
 * @param {string} name */
const findContainer = (document, name) => [document?.backlog, document?.message_stats, document].find((item) => item && name in item);

/** @typedef {{ sample: number | null, timestamp: number }} Sample */

/** The server omits the times at which a value was unknown. An empty sample keeps the chart from drawing a line there.
 * @param {Sample[]} samples oldest first
 * @param {number} stepMs
 * @returns {Sample[]} */
const withGaps = (samples, stepMs) =>
  samples.flatMap((one, index) => (one.timestamp - (samples[index - 1] ?? one).timestamp > stepMs ? [{ sample: null, timestamp: one.timestamp - stepMs }, one] : [one]));

export class Samples {
  /** @type {number[]} */ times = [];
  /** @type {Map<string, (number | null)[]>} */ #values = new Map();
  /** @type {unknown} */ #latest;
  #step = 2;
  range = 0;
  #path;
  #fields;
  #rates;
  #loading = 0;
  #refresh;

  /**
   * @param {string} path the API path of the resource
   * @param {Field[]} counts gauges, shown as they are
   * @param {Field[]} rates counters, shown per second
   * @param {() => void} refresh
   */
  constructor(path, counts, rates, refresh) {
    this.#path = path;
    this.#fields = [...counts, ...rates];
    this.#rates = new Set(rates.map((field) => field.name));
    this.#refresh = refresh;
  }

  /** Loads the history for a range, unless it is loaded already. @param {number} range */
  async show(range) {
    if (range === this.range) return;
    this.range = range;
    const step = Math.max(2, Math.round(range / POINTS));
    this.#step = step;
    const loading = ++this.#loading;
    const query = ["lengths", "msg_rates"].map((kind) => `${kind}_age=${range}&${kind}_incr=${step}`).join("&");
    const document = await get(`${this.#path}?${query}`).catch(() => null);
    if (loading !== this.#loading || !document) return;
    this.times = [];
    this.#values.clear();
    for (const { name } of this.#fields) {
      const samples = withGaps([...(findContainer(document, name)?.[`${name}_details`]?.samples ?? [])].reverse(), step * 1000);
      const isRate = this.#rates.has(name);
      const values = samples.map(({ sample, timestamp }, index) => {
        if (!isRate) return sample;
        const before = samples[index - 1];
        return sample !== null && typeof before?.sample === "number" ? Math.max(0, ((sample - before.sample) * 1000) / (timestamp - before.timestamp)) : null;
      });
      if (samples.length > this.times.length) this.times = samples.map(({ timestamp }) => timestamp / 1000);
      this.#values.set(name, values);
    }
    // The newest sample can be seconds old, and no live update follows while nothing changes.
    this.add(this.#latest ?? document);
    this.#refresh();
  }

  /** Adds a live update. It replaces the last point until that point's interval has ended.
   * @param {any} document */
  add(document) {
    this.#latest = document;
    const now = Date.now() / 1000;
    const last = this.times.length - 1;
    const isNew = last < 1 || now - (this.times[last - 1] ?? 0) >= this.#step * 1.5;
    if (isNew) this.times.push(now);
    else this.times[last] = now;
    for (const { name } of this.#fields) {
      const found = findContainer(document, name);
      const value = this.#rates.has(name) ? found?.[`${name}_details`]?.rate : found?.[name];
      const values = this.#values.get(name) ?? [];
      while (values.length < this.times.length) values.push(null);
      values[this.times.length - 1] = value ?? null;
      this.#values.set(name, values);
    }
    while ((this.times[0] ?? now) < now - this.range - this.#step) {
      this.times.shift();
      for (const values of this.#values.values()) values.shift();
    }
  }

  /** @param {Field[]} fields
   * @param {(value: number | null | undefined) => string} format
   * @returns {import("../ui/plot.js").Plot} */
  plot(fields, format) {
    const values = fields.map(({ name }) => [...(this.#values.get(name) ?? this.times.map(() => null))]);
    return { lines: fields, times: [...this.times], values, range: this.range, format };
  }
}
