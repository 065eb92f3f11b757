// @ts-check
// The cluster's role in a pair of a primary and a standby.

let role = "primary";

/** Returns `primary`, `standby`, `yielding`, `fenced` or `held`. */
export const clusterRole = () => role;

/** Whether the cluster refuses clients and changes. */
export const isReadOnly = () => role !== "primary";

/** Whether messages can be browsed. */
export const canBrowse = () => ["primary", "held", "fenced"].includes(role);

/** Takes the role from the health summary. The style sheet hides the controls that are marked with `data-write`.
 * @param {any} health */
export function updateRole(health) {
  // After a failed request, keep the last known role.
  if (!health?.state) return;
  role = health.role ?? "primary";
  document.body.classList.toggle("read-only", isReadOnly());
}
