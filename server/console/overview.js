// The view of the cluster: leader, members, size and rates, as this member sees them.

import { call, callIfRoot, metrics } from "./api.js";
import { rateCharts } from "./charts.js";
import { badge, box, element, muted, table, tile, update } from "./dom.js";
import { hex, number, size } from "./format.js";
import { clusterHealth } from "./members.js";

/**
 * @typedef {import("./api.js").Metrics} Metrics
 * @typedef {{ID: string, name?: string, isLearner?: boolean, clientURLs?: string[],
 *   peerURLs: string[]}} Member
 * @typedef {{header: {member_id: string, revision: string}, leader?: string, raftTerm?: string,
 *   errors?: string[]}} Status
 */

const HEADINGS = ["Name", "Role", "Connection", "ID", "Client URLs", "Peer URLs"];

/** @param {import("./route.js").Visit} visit */
export function showOverview({ root, repeat }) {
  const [content, cluster] = [box(""), box("")];
  root.append(content, element("h2", {}, "Members"), cluster);
  const charts = rateCharts();
  /** @type {() => Promise<[Status, {members: Member[]}, Metrics]>} */
  const read = () => Promise.all([call("maintenance/status"), call("cluster/member/list"), metrics()]);
  repeat(1000, async () => {
    const [[status, { members }, now], history] = await Promise.all([read(), callIfRoot("history")]);
    update(
      content,
      box("banner", ...(status.errors ?? []).map((text) => box("", text))),
      summary(status, members, now),
      element("h2", {}, "Rates on this member"),
      charts(now, history?.samples),
    );
  });
  // A member that does not respond delays this task, and must not delay the charts.
  repeat(2000, async () => {
    const [[status, { members }, now], overview] = await Promise.all([read(), callIfRoot("overview")]);
    if (overview) return update(cluster, ...clusterHealth(overview, status.leader));
    members.sort((a, b) => (a.name ?? "").localeCompare(b.name ?? ""));
    const rows = members.map((member) => memberRow(member, status, now));
    const hint = muted("A user with the root role also sees each member's health, and an hour of rates.");
    update(cluster, table(HEADINGS, rows, "No members."), element("p", {}, hint));
  });
}

/** @type {(status: Status, members: Member[], now: Metrics) => HTMLElement} */
function summary(status, members, now) {
  const leader = members.find((member) => member.ID === status.leader);
  const pending = now("engram_raft_pending_voters");
  const voters = members.filter((member) => !member.isLearner).length - pending;
  const quorum = `quorum ${Math.floor(voters / 2) + 1} of ${voters}`;
  const used = now("etcd_mvcc_db_total_size_in_use_in_bytes");
  const quota = now("etcd_server_quota_backend_bytes");
  const share = `${number((100 * used) / quota)}% of the ${size(quota)} quota`;
  const compacted = now("etcd_debugging_mvcc_compact_revision");
  const history = compacted > 0 ? `compacted at ${number(compacted)}` : "never compacted";
  const leases = `leases: ${number(now("engram_leases"))}`;
  return box(
    "tiles",
    tile("Leader", leader?.name ?? box("bad", "none"), muted(`term ${status.raftTerm}, ${quorum}`)),
    tile("Revision", number(status.header.revision), muted(history)),
    tile("Keys", number(now("etcd_debugging_mvcc_keys_total")), muted(leases)),
    tile("Size", size(used), muted(quota > 0 && quota < 2 ** 62 ? share : "no quota")),
  );
}

/** @type {(member: Member, status: Status, now: Metrics) => import("./dom.js").Child[]} */
function memberRow(member, status, now) {
  const role = member.isLearner ? "learner" : "follower";
  return [
    member.name ?? muted("not started"),
    member.ID === status.leader ? badge("leader", "good") : badge(role, "muted"),
    connection(member, status, now),
    hex(member.ID),
    (member.clientURLs ?? []).join(", "),
    member.peerURLs.join(", "),
  ];
}

/** @type {(member: Member, status: Status, now: Metrics) => HTMLElement} */
function connection({ ID }, { header, leader }, now) {
  if (ID === header.member_id) return muted("this member");
  // Followers do not call each other, so their counters say nothing about the present.
  if (ID === leader) return badge("connected", "good");
  if (leader !== header.member_id) return muted("only the leader knows");
  const answers = now("etcd_network_active_peers", `Remote="${hex(ID)}"`);
  return answers ? badge("connected", "good") : badge("unreachable", "bad");
}
