// @ts-check
// What the user may do on the current page. A control names the right that it needs, as in `data-write="configure"`, and
// the style sheet hides it if the user lacks that right. The server checks every request itself.

import { get } from "./api.js";
import { path } from "./route.js";

/** @typedef {import("./api.js").User} User */

const PERMISSIONS = ["configure", "write", "read", "messages", "publish"];

let latestRequest = 0;

/** Whether the user has a tag. Administrators have all of them.
 * @param {User | null} user
 * @param {string} tag */
export const hasTag = (user, tag) => Boolean(user?.tags.some((own) => own === tag || own === "administrator"));

/** @param {string[]} rights */
function setLacking(rights) {
  document.body.dataset.lacks = rights.join(" ");
}

/** Loads the user's rights on the queue or exchange that a page shows, or on any of them for a list.
 * @param {User} user
 * @param {string[]} parts the page's route */
export async function loadAccess(user, [kind = "", vhost = "", name]) {
  const request = ++latestRequest;
  const tags = ["policymaker"].filter((tag) => !hasTag(user, tag));
  setLacking(tags);
  if (kind !== "queues" && kind !== "exchanges") return;
  const access = await get(name === undefined ? "/warren/access" : path("warren", "access", kind, vhost, name)).catch(() => null);
  if (access && request === latestRequest) setLacking([...tags, ...PERMISSIONS.filter((permission) => !access[permission])]);
}
