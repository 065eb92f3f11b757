// @ts-check
// Keeps the passwords in the URIs of shovels and federation upstreams off the screen.

const MASK = "••••";

/** A password may contain unescaped delimiters, so everything up to the last `@` is masked.
 * @param {string} uri */
const maskUri = (uri) => uri.replace(/([?&]password=)[^&]*/g, `$1${MASK}`).replace(/(:\/\/[^:]*:).*@/s, `$1${MASK}@`);

/** Replaces the strings in all fields whose name ends with `uri`.
 * @param {unknown} value
 * @param {(uri: string, key: string) => string} replace
 * @returns {unknown} */
function mapUris(value, replace, key = "") {
  if (typeof value === "string") return key.endsWith("uri") ? replace(value, key) : value;
  if (Array.isArray(value)) return value.map((item) => mapUris(item, replace, key));
  if (!value || Object.getPrototypeOf(value) !== Object.prototype) return value;
  return Object.fromEntries(Object.entries(value).map(([key, field]) => [key, mapUris(field, replace, key)]));
}

/** @param {unknown} value a parameter's value */
export const maskPasswords = (value) => mapUris(value, maskUri);

/** Restores the masked URIs that the user did not change. A changed one must not send its password to another host.
 * @param {unknown} edited
 * @param {unknown} original */
export function restorePasswords(edited, original) {
  /** @type {{ uri: string, key: string }[]} */
  const stored = [];
  mapUris(original, (uri, key) => {
    stored.push({ uri, key });
    return uri;
  });
  return mapUris(edited, (uri, key) => {
    if (!uri.includes(MASK)) return uri;
    const match = stored.find((item) => item.key === key && maskUri(item.uri) === uri);
    if (!match) throw new Error(`Replace ${MASK} with the password in ${key}, because the URI has changed.`);
    stored.splice(stored.indexOf(match), 1);
    return match.uri;
  });
}
