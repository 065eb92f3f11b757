// @ts-check
// JSON that keeps its numbers. `JSON.parse` rounds integers above 2^53, and does not distinguish 1.0 from 1.

/** Deeper levels are not indented further, because the output would grow with the square of the depth. */
const MAX_INDENT = 32;

/** A number as it was written. Arithmetic uses the nearest double. */
export class ExactNumber {
  /** @param {string} text */
  constructor(text) {
    this.text = text;
  }

  valueOf() {
    return Number(this.text);
  }

  toString() {
    return this.text;
  }
}

/** Splits JSON into strings, literals and punctuation. Throws a `SyntaxError` if it is invalid.
 * @param {string} text */
function tokenize(text) {
  JSON.parse(text);
  const start = /[{}[\],:"]|[\w.+-]+/g;
  const tokens = [];
  for (let found; (found = start.exec(text)); ) {
    if (found[0] === '"') {
      // A regular expression would run out of stack on a large payload.
      let end = start.lastIndex;
      while (text[end] !== '"') end += text[end] === "\\" ? 2 : 1;
      start.lastIndex = end + 1;
    }
    tokens.push(text.slice(found.index, start.lastIndex));
  }
  return tokens;
}

/** @param {string} text
 * @param {(number: string) => boolean} isKept whether a number becomes an `ExactNumber` */
function parse(text, isKept) {
  const tokens = tokenize(text).filter((token) => token !== "," && token !== ":");
  let index = 0;
  /** @returns {any} */
  const value = () => {
    const token = tokens[index++] ?? "";
    if (token !== "[" && token !== "{") return /^[-\d]/.test(token) && isKept(token) ? new ExactNumber(token) : JSON.parse(token);
    const items = [];
    while (tokens[index] !== "]" && tokens[index] !== "}") items.push(token === "[" ? value() : [value(), value()]);
    index += 1;
    return token === "[" ? items : Object.fromEntries(items);
  };
  return value();
}

/** @param {string} number */
const isLargeInteger = (number) => /^-?[1-9]\d*$/.test(number) && !Number.isSafeInteger(Number(number));

/** Parses statistics and listings. Only large integers become an `ExactNumber`.
 * @param {string} text */
export const parseResponse = (text) => (/[^.\d]\d{16}/.test(text) ? parse(text, isLargeInteger) : JSON.parse(text));

/** Parses users' data, so that `stringify` writes every number as it was.
 * @param {string} text */
export const parseExact = (text) => parse(text, (number) => String(Number(number)) !== number);

/** Parses the value of a number field.
 * @param {string} [text] */
export const parseNumber = (text = "") => (isLargeInteger(text) ? new ExactNumber(text) : Number(text));

/** Like `JSON.stringify`, for values that may contain an `ExactNumber`.
 * @param {unknown} value
 * @returns {string} */
export function stringify(value) {
  if (value instanceof ExactNumber) return value.text;
  if (Array.isArray(value)) return `[${value.map(stringify).join(",")}]`;
  if (value === null || typeof value !== "object") return JSON.stringify(value ?? null);
  const fields = Object.entries(value).filter(([, field]) => field !== undefined);
  return `{${fields.map(([key, field]) => `${JSON.stringify(key)}:${stringify(field)}`).join(",")}}`;
}

/** Changes only the whitespace between tokens, so numbers, escapes, the order of keys and duplicate keys stay.
 * @param {string} text */
export function indent(text) {
  const opens = (token = "") => token === "{" || token === "[";
  let depth = 0;
  const pieces = tokenize(text).map((token, index, tokens) => {
    const previous = tokens[index - 1];
    const closes = token === "}" || token === "]";
    depth += Number(opens(previous)) - Number(closes);
    if (previous === "," || opens(previous) !== closes) return `\n${"  ".repeat(Math.min(depth, MAX_INDENT))}${token}`;
    return previous === ":" ? ` ${token}` : token;
  });
  return pieces.join("");
}
