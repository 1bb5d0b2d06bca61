// The health of every member, and the findings of `engram ctl doctor`.

import { badge, box, element, muted, table } from "./dom.js";
import { hex, number, size } from "./format.js";

/**
 * @typedef {object} MemberOverview
 * @property {import("./overview.js").Member} member
 * @property {string} [error]
 * @property {{leader?: string, raftIndex?: string, raftAppliedIndex?: string}} [status]
 * @property {{damage?: string, disk_hangs?: boolean, disk_is_slow?: boolean}} [health]
 * @property {string} [metrics]
 * @typedef {{check: string, verdict: string, evidence: string, next?: string}} Finding
 * @typedef {{state?: string, old_id: string, new_id: string, reason: string}} Repair
 * @typedef {{members: MemberOverview[], findings?: Finding[], repair?: Repair}} Overview
 */

const HEADINGS = ["Name", "Role", "Health", "Lag", "Free disk", "Certificates", "ID", "Client URLs", "Peer URLs"];

/** @type {(overview: Overview, leader: string | undefined) => HTMLElement[]} */
export function clusterHealth({ members, findings = [], repair }, leader) {
  const committed = Math.max(...members.map(({ status }) => Number(status?.raftIndex ?? 0)));
  members.sort((a, b) => (a.member.name ?? "").localeCompare(b.member.name ?? ""));
  const rows = members.map((overview) => {
    const { member, status, metrics = "" } = overview;
    const lag = Math.max(0, committed - Number(status?.raftAppliedIndex ?? 0));
    const free = lowest(metrics, "engram_disk_available_bytes");
    return [
      member.name ?? muted("not started"),
      member.ID === leader ? badge("leader", "good") : badge(member.isLearner ? "learner" : "follower", "muted"),
      health(overview),
      status ? `${number(lag)} entries` : "",
      Number.isFinite(free) ? size(free) : "",
      status ? expiry(lowest(metrics, "engram_certificate_expiration_timestamp_seconds")) : "",
      hex(member.ID),
      (member.clientURLs ?? []).join(", "),
      member.peerURLs.join(", "),
    ];
  });
  const problems = findings
    .filter(({ verdict }) => verdict !== "ok")
    .map(({ check, verdict, evidence, next = "" }) => [
      badge(check, verdict === "bad" ? "bad" : "warn"),
      box("prose", evidence),
      box("prose muted", next),
    ]);
  return [
    table(HEADINGS, rows, "No members."),
    element("p", { className: "muted" }, repair ? describeRepair(repair) : ""),
    element("h2", {}, "Findings"),
    table(["Check", "Evidence", "Next step"], problems, `${findings.length} checks found no problem.`),
  ];
}

/** @type {(repair: Repair) => string} */
const describeRepair = ({ state = "RUNNING", old_id, new_id, reason }) =>
  `Latest repair (${state.toLowerCase()}): ${hex(new_id)} replaces ${hex(old_id)}. Reason: ${reason}.`;

/** Returns the lowest sample of a metric, or infinity. @type {(page: string, name: string) => number} */
function lowest(page, name) {
  const lines = page.split("\n").filter((line) => line.startsWith(`${name}{`));
  return Math.min(...lines.map((line) => Number(line.split(" ").at(-1))));
}

/** @type {(overview: MemberOverview) => HTMLElement} */
function health({ status, error = "", health = {} }) {
  if (error.includes("release")) return badge("no report", "muted");
  if (!status) return badge("unreachable", "bad");
  if (health.damage) return badge("damaged", "bad");
  if (health.disk_hangs) return badge("disk hangs", "bad");
  if (!status.leader) return badge("no leader", "bad");
  return health.disk_is_slow ? badge("slow disk", "warn") : badge("healthy", "good");
}

/** @type {(unixSeconds: number) => HTMLElement} */
function expiry(unixSeconds) {
  if (!Number.isFinite(unixSeconds)) return muted("no TLS");
  const days = Math.floor((unixSeconds - Date.now() / 1000) / 86_400);
  if (days < 0) return badge("expired", "bad");
  return box(days < 30 ? "warn" : "", `${number(days)} days left`);
}
