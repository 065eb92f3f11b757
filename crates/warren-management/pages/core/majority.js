// @ts-check
// Whether the cluster can make progress, according to the list of nodes.

/** Whether the responding node reaches no majority of the voters.
 * @param {any[]} nodes the response to `/nodes` */
export function isMajorityLost(nodes) {
  const voters = nodes.filter((node) => node.metadata_voter);
  return voters.length > 0 && voters.filter((node) => node.running).length * 2 <= voters.length;
}
