// @ts-check
// Routing. The route is in the URL fragment, so it works under any path prefix and can be shared as a link.

/**
 * @typedef {object} Route
 * @property {string[]} parts the path, decoded
 * @property {URLSearchParams} params the filter, sort order and open tab
 */

/** @param {string} text */
function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/**
 * @param {string} hash as in `location`
 * @returns {Route}
 */
export function parse(hash) {
  const [path = "", query = ""] = hash.replace(/^#?\/?/, "").split(/\?(.*)/s);
  const params = new URLSearchParams(query);
  for (const [key, value] of [...params]) if (/(^|_)page$/.test(key) && !/^[1-9]\d{0,8}$/.test(value)) params.delete(key);
  return { parts: path === "" ? [] : path.split("/").map(decoded), params };
}

/**
 * @param {string[]} parts
 * @param {URLSearchParams | Record<string, string>} [params]
 */
export function href(parts, params) {
  const query = new URLSearchParams(params).toString();
  return `#/${parts.map(encodeURIComponent).join("/")}${query ? `?${query}` : ""}`;
}

/** Builds an API path. Names may contain any character, so each segment is percent-encoded.
 * @param {...string} parts */
export function path(...parts) {
  return `/${parts.map(encodeURIComponent).join("/")}`;
}

/** The name of an exchange in a path. The default exchange's name is empty, so it has an alias.
 * @param {string} name */
export const exchangeInPath = (name) => (name === "" ? "amq.default" : name);
