// @ts-check
// Tables with sorting, column selection, row selection and pagination.

import { html, nothing } from "../vendor/lit-html/lit-html.js";
import { repeat } from "../vendor/lit-html/directives/repeat.js";
import { live } from "../vendor/lit-html/directives/live.js";
import { plural } from "../core/format.js";

/**
 * @template T
 * @typedef {object} Column
 * @property {string} key
 * @property {string} label
 * @property {(row: T) => unknown} cell
 * @property {boolean} [number] whether the column is numeric and right-aligned
 * @property {string} [sort] the sort key that a click on the header selects
 * @property {boolean} [wide] hidden on small screens
 * @property {boolean} [hidden] hidden by default
 */

/**
 * @template T
 * @typedef {object} Options
 * @property {string} label the table's name for screen readers
 * @property {Column<T>[]} columns
 * @property {T[]} rows
 * @property {(row: T) => string} key
 * @property {URLSearchParams} [params] the URL's query parameters `sort` and `sort_reverse`
 * @property {(changes: Record<string, string>) => void} [set] updates the URL
 * @property {Set<string>} [selected] the keys of the selected rows
 * @property {() => void} [onSelect]
 * @property {unknown} [empty]
 */

/** @template T
 * @param {Options<T>} options */
export function table({ label, columns, rows, key, params, set, selected, onSelect = () => {}, empty = nothing }) {
  if (rows.length === 0) return empty;
  const sorted = params?.get("sort");
  const isReverse = params?.get("sort_reverse") === "true";
  /** @param {Column<T>} column */
  const order = (column) => () => {
    // Numeric columns sort in descending order first, because the largest values are usually of interest.
    const isSameColumn = sorted === column.sort;
    const reverse = isSameColumn ? !isReverse : Boolean(column.number);
    set?.({ sort: column.sort ?? "", sort_reverse: reverse ? "true" : "", page: "" });
  };
  /** @param {Column<T>} column */
  const head = (column) => {
    const direction = sorted === column.sort && column.sort ? (isReverse ? "descending" : "ascending") : "none";
    const text = column.sort && set ? html`<button class="order" @click=${order(column)}>${column.label}</button>` : column.label;
    return html`<th scope="col" class=${classes(column)} aria-sort=${direction}>${text}</th>`;
  };
  const keys = rows.map(key);
  const areAllSelected = Boolean(selected) && keys.every((item) => selected?.has(item));
  /** @param {string[]} rowKeys
   * @param {boolean} isSelected */
  const select = (rowKeys, isSelected) => {
    for (const item of rowKeys) isSelected ? selected?.add(item) : selected?.delete(item);
    onSelect();
  };
  /** @param {string[]} rowKeys
   * @param {boolean} isSelected
   * @param {string} name */
  const checkbox = (rowKeys, isSelected, name) =>
    html`<input type="checkbox" aria-label=${name} .checked=${live(isSelected)} @change=${(/** @type {Event} */ event) => select(rowKeys, /** @type {HTMLInputElement} */ (event.target).checked)} />`;
  return html`<div class="table" tabindex="0" role="region" aria-label=${label}>
    <table>
      <thead>
        <tr>${selected ? html`<th class="pick">${checkbox(keys, areAllSelected, "select all on this page")}</th>` : nothing}${columns.map(head)}</tr>
      </thead>
      <tbody>
        ${repeat(
          rows,
          key,
          (row) => html`<tr class=${selected?.has(key(row)) ? "selected" : ""}>
            ${selected ? html`<td class="pick">${checkbox([key(row)], selected.has(key(row)), `select ${key(row)}`)}</td>` : nothing}${columns.map((column) => html`<td class=${classes(column)} data-label=${column.label}>${column.cell(row)}</td>`)}
          </tr>`,
        )}
      </tbody>
    </table>
  </div>`;
}

/** @param {Column<any>} column */
const classes = ({ number, wide, key }) => `${number ? "number" : ""} ${wide ? "wide" : ""} c-${key}`;

/** Sorts rows in the browser, for lists that the server does not paginate.
 * @template T
 * @param {T[]} rows
 * @param {URLSearchParams} params
 * @param {Record<string, (row: T) => string | number>} by */
export function sortRows(rows, params, by) {
  const value = by[params.get("sort") ?? ""];
  if (!value) return rows;
  const sign = params.get("sort_reverse") === "true" ? -1 : 1;
  return [...rows].sort((item, other) => {
    const [a, b] = [value(item), value(other)];
    return sign * (typeof a === "number" && typeof b === "number" ? a - b : String(a).localeCompare(String(b)));
  });
}

/** @typedef {{ page: number, page_count: number, page_size: number, filtered_count: number, total_count: number }} Page */

/** The item count and pagination controls of a list.
 * @param {Page} page
 * @param {string} what
 * @param {(changes: Record<string, string>) => void} set */
export function pager({ page, page_count, filtered_count, total_count }, what, set) {
  const found = filtered_count === total_count ? plural(total_count, what) : `${plural(filtered_count, what)} of ${total_count.toLocaleString("en")}`;
  /** @param {number} to
   * @param {string} label
   * @param {string} sign */
  const go = (to, label, sign) =>
    html`<button class="quiet" aria-label=${label} ?disabled=${to < 1 || to > page_count} @click=${() => set({ page: to === 1 ? "" : String(to) })}>${sign}</button>`;
  return html`<div class="pager">
    <span>${found}</span>
    ${page_count > 1 ? html`${go(page - 1, "previous page", "‹")}<span>${page} / ${page_count}</span>${go(page + 1, "next page", "›")}` : nothing}
  </div>`;
}

/** The user's choice of columns, which is saved in local storage.
 * @template T
 * @param {string} name of the table
 * @param {Column<T>[]} columns
 * @param {() => void} refresh
 * @returns {{ columns: Column<T>[], chooser: unknown }} */
export function chooseColumns(name, columns, refresh) {
  const stored = localStorage.getItem(`columns.${name}`)?.split(",");
  const isShown = (/** @type {Column<T>} */ column) => (stored ? stored.includes(column.key) : !column.hidden);
  const change = (/** @type {Column<T>} */ column) => () => {
    const keys = columns.filter((item) => isShown(item) !== (item === column)).map((item) => item.key);
    localStorage.setItem(`columns.${name}`, keys.join(","));
    refresh();
  };
  const chooser = html`<details class="menu">
    <summary>Columns</summary>
    <div class="sheet">
      ${columns.slice(1).map((column) => html`<label class="check"><input type="checkbox" .checked=${live(isShown(column))} @change=${change(column)} /> ${column.label}</label>`)}
    </div>
  </details>`;
  return { columns: columns.filter((column, index) => index === 0 || isShown(column)), chooser };
}

/** Text that has not been searched for yet, by its field's label. A render must not replace it.
 * @type {Map<string, { text: string, timer: ReturnType<typeof setTimeout> }>} */
const typing = new Map();

/** A filter field. The `/` key focuses it.
 * @param {string} value
 * @param {string} label
 * @param {(text: string) => void} search */
export function searchField(value, label, search) {
  const onInput = (/** @type {Event} */ event) => {
    const text = /** @type {HTMLInputElement} */ (event.target).value;
    clearTimeout(typing.get(label)?.timer);
    const timer = setTimeout(() => {
      typing.delete(label);
      search(text);
    }, 200);
    typing.set(label, { text, timer });
  };
  return html`<input class="search" type="search" data-search placeholder="${label}  ( / )" aria-label=${label} .value=${live(typing.get(label)?.text ?? value)} @input=${onInput} />`;
}
