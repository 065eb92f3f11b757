// Runs in the browser. Returns the random documents, valid or mutated, on which core/json.js disagrees with `JSON`.
async () => {
  const { indent, parseExact, parseResponse, stringify } = await import("./core/json.js");
  let seed = 1;
  const below = (limit) => (seed = (seed * 48271) % 2147483647) % limit;
  const pick = (items) => items[below(items.length)];
  const strings = ["", "__proto__", "\\", '"', "]", "}", ",", ":", "é\n😀", "x1234567890123456789"].map((text) => JSON.stringify(text));
  const scalars = [...strings, "null", "true", "0", "-0", "1.0", "1E+2", "1e999", "0.10", "9007199254740993", "-9223372036854775808"];
  const generate = (depth) => {
    if (depth === 0 || below(4) === 0) return pick(scalars);
    const keys = strings.filter(() => below(4) === 0);
    return below(2) ? `[${keys.map(() => generate(depth - 1))}]` : `{${keys.map((key) => `${key}:${generate(depth - 1)}`)}}`;
  };
  const outcome = (read) => {
    try {
      return JSON.stringify(JSON.parse(read()));
    } catch (error) {
      return error.name;
    }
  };
  const failed = [];
  for (let round = 0; round < 2000; round += 1) {
    const text = generate(3);
    const value = JSON.parse(text);
    if (stringify(parseExact(indent(text))) !== text || indent(JSON.stringify(value)) !== JSON.stringify(value, null, 2)) failed.push(text);
    const at = below(text.length);
    const mutated = text.slice(0, at) + pick([...'"\\[]{},: 1e-', ""]) + text.slice(at + below(2));
    for (const parse of [parseExact, parseResponse]) {
      if (outcome(() => stringify(parse(mutated))) !== outcome(() => mutated)) failed.push(mutated);
    }
  }
  return failed;
};
