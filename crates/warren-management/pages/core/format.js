// @ts-check
// Human-readable numbers, times and sizes.

import { stringify } from "./json.js";

const WHOLE = new Intl.NumberFormat("en");
const SHORT = new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 1 });

/** The placeholder for a value that the server did not report. */
export const UNKNOWN = "–";

/** Formats a count: exact below a million, abbreviated above.
 * @param {number | null | undefined} number */
export function count(number) {
  if (number === null || number === undefined || !Number.isFinite(Number(number))) return UNKNOWN;
  return Math.abs(number) < 1_000_000 ? WHOLE.format(Math.round(number)) : SHORT.format(number);
}

/** @param {number | null | undefined} perSecond */
export function rate(perSecond) {
  if (perSecond === null || perSecond === undefined || !Number.isFinite(perSecond)) return UNKNOWN;
  const size = Math.abs(perSecond);
  if (size < 0.05) return "0/s";
  return `${size < 9.95 ? perSecond.toFixed(1) : size < 10_000 ? WHOLE.format(Math.round(perSecond)) : SHORT.format(perSecond)}/s`;
}

/** Formats a rate of change with its sign.
 * @param {number | null | undefined} perSecond */
export function change(perSecond) {
  if (perSecond === null || perSecond === undefined) return UNKNOWN;
  if (Math.abs(perSecond) < 0.05) return "steady";
  return (perSecond > 0 ? "+" : "−") + rate(Math.abs(perSecond));
}

/** @param {number | null | undefined} number */
export function bytes(number) {
  if (number === null || number === undefined || !Number.isFinite(Number(number))) return UNKNOWN;
  const units = ["B", "KB", "MB", "GB", "TB", "PB"];
  let index = 0;
  let size = number;
  while (Math.abs(size) >= 1000 && index < units.length - 1) {
    size /= 1000;
    index += 1;
  }
  return `${index > 0 && Math.abs(size) < 10 ? size.toFixed(1) : Math.round(size)} ${units[index]}`;
}

/** @param {number | null | undefined} ms */
export function duration(ms) {
  if (ms === null || ms === undefined || !Number.isFinite(ms)) return UNKNOWN;
  const seconds = Math.floor(ms / 1000);
  const steps = /** @type {const} */ ([["d", 86_400], ["h", 3_600], ["min", 60], ["s", 1]]);
  const first = steps.findIndex(([, size]) => seconds >= size);
  if (first < 0) return "0 s";
  let rest = seconds;
  const words = [];
  for (const [unit, size] of steps.slice(first, first + 2)) {
    const number = Math.floor(rest / size);
    rest -= number * size;
    if (number > 0) words.push(`${number} ${unit}`);
  }
  return words.join(" ");
}

/** Like `duration`, with fractions of a second.
 * @param {number} ms */
export function latency(ms) {
  if (ms < 1000) return `${ms} ms`;
  return ms < 10_000 ? `${(ms / 1000).toFixed(1)} s` : duration(ms);
}

/** @param {number | null | undefined} ms since the Unix epoch */
export function time(ms) {
  if (!ms) return UNKNOWN;
  const date = new Date(ms);
  // A publisher can schedule a message beyond the range of `Date`.
  if (Number.isNaN(date.getTime())) return "far in the future";
  const isToday = date.toDateString() === new Date().toDateString();
  return isToday ? date.toLocaleTimeString("en-GB") : date.toLocaleString("en-GB");
}

/** Formats the time that is left until a message is due.
 * @param {number | null | undefined} ms since the Unix epoch */
export function dueIn(ms) {
  if (!ms || Number.isNaN(new Date(ms).getTime())) return "";
  return ms > Date.now() ? `in ${duration(ms - Date.now())}` : "due";
}

/** Escapes control and formatting characters, which would be invisible or would reorder the text around them.
 * @param {string} text */
export const escapeInvisible = (text) => text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, (character) => `\\u{${character.codePointAt(0)?.toString(16)}}`);

/** @param {number} number
 * @param {string} item
 * @param {string} [many] */
export const plural = (number, item, many = `${item}s`) => `${count(number)} ${number === 1 ? item : many}`;

/** Formats the value of an argument or property on one line.
 * @param {unknown} value */
export const formatValue = (value) => (typeof value === "string" ? value : stringify(value));

/** Formats a client's address. A link that runs inside the broker has a name instead, and no port.
 * @param {{ peer_host: string, peer_port: number }} connection */
export const peerAddress = ({ peer_host, peer_port }) => (peer_port ? `${peer_host}:${peer_port}` : peer_host);
