// The view of the cluster: leader, members, size and rates, as this member sees them.

import { call, metrics } from "./api.js";
import { badge, box, element, muted, table, tile, update } from "./dom.js";
import { hex, number, size } from "./format.js";

/**
 * @typedef {import("./api.js").Metrics} Metrics
 * @typedef {{ID: string, name?: string, isLearner?: boolean, clientURLs?: string[],
 *   peerURLs: string[]}} Member
 * @typedef {{header: {member_id: string, revision: string}, leader?: string, raftTerm?: string,
 *   errors?: string[]}} Status
 */

const SAMPLES_MAX = 60;
const SYNC = "etcd_disk_wal_fsync_duration_seconds";

/** @type {Record<string, (rate: Metrics) => number>} */
const CHARTS = {
  "Writes / s": (rate) => rate("etcd_mvcc_put_total") + rate("etcd_mvcc_delete_total"),
  "Reads / s": (rate) => rate("etcd_mvcc_range_total"),
  "Watch events / s": (rate) => rate("etcd_debugging_mvcc_events_total"),
  "Mean log sync, ms": (rate) => (1000 * rate(`${SYNC}_sum`)) / (rate(`${SYNC}_count`) || 1),
};

/** @param {import("./route.js").Visit} visit */
export function showOverview({ root, repeat }) {
  const content = root.appendChild(box(""));
  const charts = rateCharts();
  repeat(1000, async () => {
    /** @type {[Status, {members: Member[]}, Metrics]} */
    const [status, { members }, now] = await Promise.all([
      call("maintenance/status"),
      call("cluster/member/list"),
      metrics(),
    ]);
    members.sort((a, b) => (a.name ?? "").localeCompare(b.name ?? ""));
    const rows = members.map((member) => memberRow(member, status, now));
    update(
      content,
      box("banner", ...(status.errors ?? []).map((text) => box("", text))),
      summary(status, members, now),
      element("h2", {}, "Rates on this member"),
      charts(now),
      element("h2", {}, "Members"),
      table(["Name", "Role", "Connection", "ID", "Client URLs", "Peer URLs"], rows, "No members."),
    );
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

/** Returns a function that takes each new scrape and draws the latest ones. */
function rateCharts() {
  /** @type {number[][]} */
  let samples = [];
  /** @type {{scrape: Metrics, atMs: number} | undefined} */
  let previous;
  return (/** @type {Metrics} */ now) => {
    if (previous) {
      const { scrape, atMs } = previous;
      const seconds = (performance.now() - atMs) / 1000;
      /** @type {Metrics} A restart resets the counters. */
      const rate = (name) => Math.max(0, now(name) - scrape(name)) / seconds;
      samples = [...samples, Object.values(CHARTS).map((of) => of(rate))].slice(-SAMPLES_MAX);
    }
    previous = { scrape: now, atMs: performance.now() };
    const tiles = Object.keys(CHARTS).map((title, at) => {
      const values = samples.map((sample) => sample[at]);
      const latest = values.at(-1);
      return tile(title, latest === undefined ? "–" : number(latest), sparkline(values));
    });
    return box("tiles", ...tiles);
  };
}

/** @param {number[]} values */
function sparkline(values) {
  /** @type {(tag: string, attributes: Record<string, string>) => Element} */
  const shape = (tag, attributes) => {
    const node = document.createElementNS("http://www.w3.org/2000/svg", tag);
    for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, value);
    return node;
  };
  const [top, width] = [Math.max(...values) || 1, Math.max(1, values.length - 1)];
  const points = values.map((value, at) => `${at},${98 - (94 * value) / top}`).join(" ");
  const chart = shape("svg", { viewBox: `0 0 ${width} 100`, preserveAspectRatio: "none" });
  const area = shape("polygon", { points: `0,100 ${points} ${width},100` });
  if (values.length > 1) chart.append(area, shape("polyline", { points }));
  return chart;
}
